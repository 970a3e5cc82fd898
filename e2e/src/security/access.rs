//! Grants across namespaces, revoked ServiceAccounts, users, and the permissions of Weir itself.

use super::direct::with_token;
use crate::deployment::scale_operator;
use crate::{Kubernetes, LONG, NAMESPACE, apply, invalid};
use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::authorization::v1::SelfSubjectRulesReview;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, ServiceAccount};
use kube::api::DeleteParams;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Instant;
use tonic::{Code, Streaming};
use weir_crds::Subscription;
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_proto::v1;
use weir_proto::v1::log_client::LogClient;
use weir_proto::v1::session_client::SessionClient;

/// Namespace of another team.
pub const BILLING: &str = "billing";

const POLICY: &str = "{apiVersion: weir.dev/v1alpha1, kind: AccessPolicy, \
    metadata: {name: billing}, \
    spec: {rules: [{from: [{namespace: billing}], allow: [Read], topics: [orders]}]}}";

/// A policy admits the clients and subscriptions of another namespace until it is deleted.
pub async fn grant_and_withdraw(k: &Kubernetes) -> anyhow::Result<()> {
    let token = k.token(BILLING, "job").await?;
    let spec = "topic: weir/orders, clusterRef: {name: default, namespace: weir}";
    apply(&k.client, BILLING, &invalid::subscription("copy", spec)).await?;
    k.reason_is::<Subscription>(BILLING, "copy", "AccessDenied").await?;
    crate::plugin::names(k, "default", "AccessDenied", "billing/copy").await?;
    Api::<ConfigMap>::namespaced(k.client.clone(), BILLING).get("weir-default-ca").await?;
    let begun = Instant::now();
    k.apply(POLICY).await?;
    let stream = read_orders(k, &token).await?;
    let granted = begun.elapsed();
    k.reason_is::<AccessPolicy>(NAMESPACE, "billing", "Enforced").await?;
    k.reason_is::<Subscription>(BILLING, "copy", "Serving").await?;
    let begun = Instant::now();
    k.api::<AccessPolicy>().delete("billing", &DeleteParams::default()).await?;
    ends_with(k, &token, stream, Code::PermissionDenied).await?;
    println!("a grant acted after {granted:.1?}, its deletion after {:.1?}", begun.elapsed());
    k.reason_is::<Subscription>(BILLING, "copy", "AccessDenied").await?;
    let subscriptions: Api<Subscription> = Api::namespaced(k.client.clone(), BILLING);
    subscriptions.delete("copy", &DeleteParams::default()).await?;
    Ok(())
}

/// Mode `Audit` serves a request without a grant, and so does `Enforce` with the suggested policy.
pub async fn suggest(k: &Kubernetes) -> anyhow::Result<()> {
    k.namespace(BILLING).await?;
    let (token, other) = (k.token(BILLING, "report").await?, k.token(BILLING, "job").await?);
    let before = serde_json::to_value(k.cluster().await?.spec.authorization)?;
    let administrators = json!([{"serviceAccount": "weir/default"}]);
    k.change_cluster(json!({"authorization": {"mode": "Audit", "administrators": administrators}}))
        .await?;
    k.settings_are_loaded().await?;
    read_orders(k, &token).await?;
    let suggested = k.run("suggest", &["access", "suggest"]).await?;
    k.apply(&suggested).await.with_context(|| suggested.clone())?;
    let not_suggested = read_orders(k, &other).await?;
    let enforce = json!({"mode": "Enforce", "administrators": before["administrators"]});
    k.change_cluster(json!({"authorization": enforce})).await?;
    k.settings_are_loaded().await?;
    ends_with(k, &other, not_suggested, Code::PermissionDenied).await?;
    read_orders(k, &token).await.context(suggested)?;
    println!("the policy of `weir access suggest` admits what mode Audit had served");
    k.api::<AccessPolicy>().delete_collection(&Default::default(), &Default::default()).await?;
    Ok(())
}

/// Applies $WEIR_E2E_POLICIES policies (100) of ten rules, a hundred in each namespace.
pub async fn many_policies(k: &Kubernetes) -> anyhow::Result<()> {
    let count = weir_harness::setting::<u64>("WEIR_E2E_POLICIES", 100);
    let namespace = |at: u64| format!("team-{}", at / 100);
    for at in (0..count).step_by(100) {
        k.namespace(&namespace(at)).await?;
    }
    let create = async |at: u64| {
        let rule = |rule| {
            json!({"from": [{"serviceAccount": format!("app-{at}")}], "allow": ["Seek"],
                "subscriptions": [format!("queue-{rule}")]})
        };
        let policy = json!({"apiVersion": "weir.dev/v1alpha1", "kind": "AccessPolicy",
            "metadata": {"name": format!("app-{at}")},
            "spec": {"clusterRef": {"name": "default", "namespace": NAMESPACE},
                "rules": (0..10).map(rule).collect::<Vec<_>>()}});
        apply(&k.client, &namespace(at), &policy.to_string()).await
    };
    let begun = Instant::now();
    futures::stream::iter(0..count).map(create).buffer_unordered(16).try_collect::<()>().await?;
    let created = begun.elapsed();
    for at in (0..count).step_by(100) {
        let policies: Api<AccessPolicy> = Api::namespaced(k.client.clone(), &namespace(at));
        k.until("all policies are enforced", 2 * LONG, async || {
            let list = policies.list(&Default::default()).await.ok()?;
            let is_enforced = |policy: &AccessPolicy| {
                policy.status.iter().flat_map(|s| &s.conditions).any(|c| c.reason == "Enforced")
            };
            list.iter().all(is_enforced).then_some(())
        })
        .await?;
    }
    let (took, mib) = (begun.elapsed(), k.operators_mib().await?);
    println!(
        "{count} policies were created after {created:.0?} and enforced after {took:.0?}; \
         operators hold {mib} MiB"
    );
    Ok(())
}

/// The token of a deleted ServiceAccount is refused, also if the operator missed the deletion.
pub async fn revoke(k: &Kubernetes) -> anyhow::Result<()> {
    for is_operator_down in [false, true] {
        let token = k.token(NAMESPACE, "leaked").await?;
        let stream = read_orders(k, &token).await?;
        let replicas = if is_operator_down { Some(scale_operator(k, 0).await?) } else { None };
        k.api::<ServiceAccount>().delete("leaked", &DeleteParams::default()).await?;
        let begun = Instant::now();
        if let Some(replicas) = replicas {
            scale_operator(k, replicas).await?;
        }
        ends_with(k, &token, stream, Code::Unauthenticated).await?;
        let since = if is_operator_down { "the operator was started" } else { "the deletion" };
        println!("the stream of a deleted account ended {:.1?} after {since}", begun.elapsed());
        for channel in k.client_channels().await? {
            k.until("the token is refused", LONG, async || {
                let request = with_token(&token, v1::WhoAmIRequest {});
                let refusal = SessionClient::new(channel.clone()).who_am_i(request).await.err()?;
                (refusal.code() == Code::Unauthenticated).then_some(())
            })
            .await?;
        }
    }
    Ok(())
}

/// Waits until a broker lets the token follow a partition of the topic `orders`.
async fn read_orders(k: &Kubernetes, token: &str) -> anyhow::Result<Streaming<v1::FetchResponse>> {
    open_orders(k, token, None).await?.context("a stream")
}

/// As [`read_orders`]. Returns `None` once a broker refuses with the `expected` code.
async fn open_orders(
    k: &Kubernetes,
    token: &str,
    expected: Option<Code>,
) -> anyhow::Result<Option<Streaming<v1::FetchResponse>>> {
    let (channels, found) = (k.client_channels().await?, Cell::new(None));
    let request =
        v1::FetchRequest { topic: "weir/orders".into(), partition: Some(0), ..Default::default() };
    k.until("the topic can be read", LONG, async || {
        for mut log in channels.iter().cloned().map(LogClient::new) {
            match log.fetch_stream(with_token(token, request.clone())).await {
                Ok(response) => found.set(Some(response.into_inner())),
                Err(status) if Some(status.code()) == expected => {}
                Err(_) => continue,
            }
            return Some(());
        }
        None
    })
    .await?;
    Ok(found.take())
}

/// If the leader changes first, it follows the new one, as a client would.
async fn ends_with(
    k: &Kubernetes,
    token: &str,
    mut stream: Streaming<v1::FetchResponse>,
    code: Code,
) -> anyhow::Result<()> {
    let until = tokio::time::Instant::now() + LONG;
    loop {
        match tokio::time::timeout_at(until, stream.message()).await.context("the stream ends")? {
            Ok(Some(_)) => {}
            Err(status) if status.code() == code => return Ok(()),
            Err(status) if status.code() == Code::FailedPrecondition => {
                let Some(next) = open_orders(k, token, Some(code)).await? else { return Ok(()) };
                stream = next;
            }
            other => bail!("the stream ended with {other:?} instead of {code:?}"),
        }
    }
}

/// A Job proves the generated password of a user at a listener with SCRAM.
pub async fn user(k: &Kubernetes, port: u16) -> anyhow::Result<()> {
    let user = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: erp}, spec: {}}";
    k.apply(user).await?;
    k.ready::<StreamUser>("erp").await?;
    let server = format!("--server=default.weir.svc:{port}");
    let password = "--password-file=/var/run/secrets/weir.dev/password";
    k.mount(json!([{"secret": {"name": "erp-weir"}}, {"configMap": {"name": "weir-default-ca"}}]));
    let output = k.run("user", &["whoami", &server, "--user=weir/erp", password]).await?;
    k.mount_token();
    ensure!(output.contains("user:weir/erp"), "{output}");
    Ok(())
}

/// The brokers have logged the preceding tests as JSON, and no credential.
pub async fn audit(k: &Kubernetes) -> anyhow::Result<()> {
    let (mut found, password) = (BTreeSet::new(), k.secret("erp-weir", "password").await?);
    for pod in k.brokers().await? {
        let log = k.api::<Pod>().logs(&pod.name_any(), &Default::default()).await?;
        for secret in ["eyJhbGci", "PRIVATE KEY", &password] {
            ensure!(!log.contains(secret), "the log of {} has a credential", pod.name_any());
        }
        for line in log.lines().filter(|line| line.contains(r#""target":"audit""#)) {
            let event: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
            found.insert(format!("{} {}", event["kind"], event["decision"]).replace('"', ""));
        }
    }
    for expected in ["authn deny", "authz deny", "peer deny", "admin allow", "cert allow"] {
        ensure!(found.contains(expected), "no audit line '{expected}' among {found:?}");
    }
    Ok(())
}

/// The operator has the permissions of `e2e/permissions.txt`, and the brokers have none.
pub async fn permissions(k: &Kubernetes) -> anyhow::Result<()> {
    let brokers = k.brokers().await?.remove(0).spec.and_then(|spec| spec.service_account_name);
    let of_everybody = rules("default", NAMESPACE).await?;
    assert_eq!(rules(&brokers.context("an account")?, NAMESPACE).await?, of_everybody);
    let everywhere = rules("weir-operator", "kube-system").await?;
    let at_home = rules("weir-operator", NAMESPACE).await?;
    let found = format!(
        "# The operator in all namespaces\n{}# and in its own\n{}",
        String::from_iter(&everywhere - &of_everybody),
        String::from_iter(&at_home - &everywhere)
    );
    let path = crate::repository().join("e2e/permissions.txt");
    if std::env::var_os("WEIR_BLESS").is_some() {
        std::fs::write(&path, &found)?;
    }
    ensure!(found == std::fs::read_to_string(path)?, "e2e/permissions.txt should be:\n{found}");
    Ok(())
}

/// Returns the lines of `kubectl auth can-i --list` for an account of Weir's namespace.
async fn rules(account: &str, namespace: &str) -> anyhow::Result<BTreeSet<String>> {
    let mut config = kube::Config::infer().await?;
    config.auth_info.impersonate = Some(format!("system:serviceaccount:{NAMESPACE}:{account}"));
    let review: SelfSubjectRulesReview =
        serde_json::from_value(json!({"metadata": {}, "spec": {"namespace": namespace}}))?;
    let review = Api::all(config.try_into()?).create(&Default::default(), &review).await?;
    let lines = review.status.context("rules")?.resource_rules.into_iter().map(|rule| {
        let parts = [rule.api_groups, rule.resources, rule.resource_names];
        let parts = parts.map(|part| part.unwrap_or_default().join(","));
        format!("{}: {}\n", parts.join(" ").trim(), rule.verbs.join(" "))
    });
    Ok(lines.collect())
}
