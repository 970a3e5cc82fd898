//! Subscriptions that hold back, skip or are about to drop messages.

use super::site::{CLUSTER, MESSAGES, Site};
use anyhow::Result;
use serde_json::json;
use weir_e2e::pods::PodNetwork;
use weir_e2e::security::direct::{now_ms, with_token};
use weir_harness::manual::runbook;
use weir_harness::requests;
use weir_proto::v1;
use weir_proto::v1::backup_client::BackupClient;

const MAIL: &str = "Subscription/mail";

/// An endpoint that prints the path, the attempt and the body of each push.
const ENDPOINT: &str = "
import http.server, socketserver
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers['content-length'])).decode()
        print(self.path, self.headers['x-weir-delivery-attempt'], body, flush=True)
        self.send_response_only(204)
        self.end_headers()
socketserver.TCPServer(('', 8080), Handler).serve_forever()
";

/// Drill: PushRefused
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn waiting_messages_are_pushed_once_the_endpoint_is_allowed() -> Result<()> {
    let site = Site::start("pushes").await?;
    let pod = PodNetwork::start(&site.k, site.namespace, "mail").await?;
    let received = tempfile::NamedTempFile::new()?;
    let _server =
        pod.command("python3").args(["-c", ENDPOINT]).stdout(received.reopen()?).spawn()?;
    site.run("kubectl label pod mail app=mail; kubectl expose pod mail --port 8080").await?;

    let host = runbook("PushRefused").command("SERVICE");
    let host = host.replace("SERVICE", "mail").replace("NAMESPACE", site.namespace);
    for (name, changed, remedy) in [
        ("own", "Subscription/own", json!({"endpoint": format!("http://{host}:8080/own")})),
        ("listed", CLUSTER, json!({"allowed": ["mail.pushes"]})),
    ] {
        let object = format!("Subscription/{name}");
        let push = json!({"endpoint": format!("http://mail.pushes:8080/{name}")});
        let spec = json!({"topic": "orders", "mode": "shared", "start": "earliest", "push": push});
        site.declare(&object, spec).await?;
        site.shows(&object, "PushRefused").await?;

        site.change(changed, json!({"push": remedy})).await?;
        site.recovers(&object, "PushRefused").await?;
        for message in MESSAGES.lines() {
            let first_attempt = format!("/{name} 1 {message}");
            site.prints(&format!("cat {}", received.path().display()), &[&first_attempt]).await?;
        }
    }
    Ok(())
}

/// Restores the subscription `mail` as a backup of version 0.1.0 would have it. Later versions
/// refuse a mistyped filter in every other call.
async fn restore_with_filter(site: &Site, filter: &str) -> Result<()> {
    let token = site.token().await?;
    let mut backups = BackupClient::new(site.channel().await?);
    let begun = backups.begin_restore(with_token(&token, v1::BeginRestoreRequest {})).await?;

    let spec = v1::SubscriptionSpec {
        topic: format!("{}/orders", site.namespace),
        filter: filter.to_owned(),
        from_earliest: true,
        ..Default::default()
    };
    let commit = v1::CommitRestoreRequest {
        restore: begun.into_inner().restore,
        subscriptions: vec![requests::subscription(format!("{}/mail", site.namespace), spec)],
        ..Default::default()
    };
    backups.commit_restore(with_token(&token, commit)).await?;
    Ok(())
}

/// Drill: FilterMistyped
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_seek_delivers_what_a_mistyped_filter_has_skipped() -> Result<()> {
    let begun_ms = now_ms();
    let site = Site::start("filters").await?;
    let section = runbook("FilterMistyped");
    let filter = section.command("headers.");
    restore_with_filter(&site, &filter).await?;
    site.declare(MAIL, json!({"topic": "orders", "start": "earliest", "filter": filter})).await?;
    site.shows(MAIL, "FilterMistyped").await?;
    assert_eq!(site.backlog("mail").await?, "");

    site.change(MAIL, json!({"filter": "int(headers.amount) > 100"})).await?;
    site.recovers(MAIL, "FilterMistyped").await?;
    assert_eq!(site.backlog("mail").await?, "", "skipped messages count as acknowledged");

    let seek = section.command("weir subscription seek");
    site.run(&seek.replace("NAME", "mail").replace("TIME", &begun_ms.to_string())).await?;
    assert_eq!(site.backlog("mail").await?, MESSAGES);
    Ok(())
}

/// Drill: QuotaLowered
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_lower_quota_that_is_undone_drops_nothing() -> Result<()> {
    let site = Site::start("quotas").await?;
    site.declare(MAIL, json!({"topic": "orders", "start": "earliest"})).await?;
    site.ready(MAIL).await?;

    let quota = json!({"messages": 1, "whenFull": "dropOldest"});
    for (changed, field, mistake) in [
        (MAIL, "backlogQuota", quota.clone()),
        (CLUSTER, "subscriptionDefaults", json!({"backlogQuota": quota})),
    ] {
        site.change(changed, json!({field: mistake})).await?;
        site.shows(MAIL, "QuotaLowered").await?;

        site.change(changed, json!({field: null})).await?;
        site.recovers(MAIL, "QuotaLowered").await?;
    }
    assert_eq!(site.backlog("mail").await?, MESSAGES);
    Ok(())
}
