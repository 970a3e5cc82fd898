//! Tests on Kubernetes of the console and of backups, from the chart and from `kubectl weir`. The
//! tests share one installation.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use weir_crds::Subscription;
use weir_e2e::invalid::{subscription, topic};
use weir_e2e::plugin::{self, plugin};
use weir_e2e::{HOST, Kubernetes, LONG, NAMESPACE, tool};
use weir_harness::s3::S3;
use weir_harness::{console_page, free_address};

/// Installs Weir with the console and the CronJob, and publishes 100 records to a new topic.
async fn with_topic(name: &str) -> anyhow::Result<Kubernetes> {
    let k = Kubernetes::connect().await?;
    let values = [
        "operator.replicas=1",
        "cluster.resources.requests.cpu=50m",
        "console.enabled=true",
        "backup.enabled=true",
        "backup.target=s3://backups/nightly",
        "backup.secretName=s3",
        // the tests start its Jobs
        "backup.schedule=0 0 29 2 *",
    ];
    k.install(None, &values)?;
    k.settled(3, LONG).await?;
    declare(&k, name).await?;
    let produce = ["bench", "produce", &format!("--topic=weir/{name}"), "--records=100"];
    k.run(&format!("produce-{name}"), &produce).await?;
    Ok(k)
}

async fn declare(k: &Kubernetes, name: &str) -> anyhow::Result<()> {
    k.apply(&topic(name, "partitions: 3, deletionPolicy: Delete")).await?;
    k.topic_ready(name).await.map(drop)
}

/// Starts a program that keeps running, and returns it with the first line that it prints.
async fn first_line(command: &mut Command) -> anyhow::Result<(Child, String)> {
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("its output")?).lines();
    let line = tokio::time::timeout(LONG, lines.next_line()).await??.context("it has ended")?;
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    Ok((child, line))
}

async fn shows_messages(k: &Kubernetes, url: &str, name: &str) -> anyhow::Result<()> {
    let shown = async || {
        let (url, path) = (url.to_owned(), format!("/messages?topic=weir/{name}"));
        let page = tokio::task::spawn_blocking(move || console_page(&url, &path)).await?;
        ensure!(page.starts_with("HTTP/1.0 200") && page.contains("offset="), "{page}");
        Ok(())
    };
    k.until_ok("the console shows messages", LONG, shown).await.map(drop)
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-tools"]
async fn the_consoles_of_the_chart_and_of_the_plugin_show_messages() -> anyhow::Result<()> {
    let k = with_topic("shown").await?;
    let console = "deployment/weir-console";
    k.kubectl(&["-n", NAMESPACE, "rollout", "status", console, "--timeout=5m"]).await?;
    let token = async || {
        let log = k.kubectl(&["-n", NAMESPACE, "logs", console]).await.ok()?;
        Some(log.split_once("?token=")?.1.split_whitespace().next()?.to_owned())
    };
    k.until("the log has the token", LONG, token).await?;
    let at = free_address();
    let forward = ["-n", NAMESPACE, "port-forward", console, &format!("{}:7429", at.port())];
    let _forward = first_line(Command::new(tool("kubectl")).args(forward)).await?;
    let url = format!("http://{at}/?token={}", token().await.context("a token")?);
    shows_messages(&k, &url, "shown").await?;

    let listen = format!("--listen={}", free_address());
    let arguments = ["-n", NAMESPACE, "console", &listen];
    let (_console, line) = first_line(plugin::command()?.args(arguments)).await?;
    shows_messages(&k, line.split_whitespace().last().context("an address")?, "shown").await
}

/// Returns the records of a topic, sorted, as `weir consume` prints them.
async fn records(name: &str) -> anyhow::Result<Vec<String>> {
    let mut consume = plugin::command()?;
    consume.args(["-n", NAMESPACE, "port-forward", "--", "consume", name]);
    consume.args(["--from=earliest", "--max=100", "-o=json"]);
    let said = tokio::time::timeout(LONG, consume.output()).await??;
    ensure!(said.status.success(), "{said:?}");
    let mut all = Vec::new();
    for line in String::from_utf8(said.stdout)?.lines() {
        let record: Value = serde_json::from_str(line)?;
        all.push(json!([record["partition"], record["offset"], record["value"]]).to_string());
    }
    all.sort();
    Ok(all)
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-tools"]
async fn a_deleted_topic_returns_from_the_backups_of_the_chart_and_the_plugin() -> anyhow::Result<()>
{
    let s3 = S3::start(HOST);
    let k = with_topic("saved").await?;
    let saved = records("saved").await?;
    assert_eq!(saved.len(), 100);
    let variables = BTreeMap::from_iter(s3.variables());
    let secret = json!({"metadata": {"name": "s3"}, "stringData": variables});
    k.api::<Secret>().create(&PostParams::default(), &serde_json::from_value(secret)?).await?;
    k.kubectl(&["-n", NAMESPACE, "create", "job", "now", "--from=cronjob/weir-backup"]).await?;
    let (succeeded, log) = k.finish("now", LONG).await?;
    ensure!(succeeded, "{log}");

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("weir.backup").display().to_string();
    let administrator = ["-n", NAMESPACE, "--service-account", "weir-backup"];
    plugin(&format!("{} backup {file}", administrator.join(" "))).await?;
    for backup in ["s3://backups/nightly", &file] {
        k.kubectl(&["-n", NAMESPACE, "delete", "topic", "saved"]).await?;
        declare(&k, "saved").await?;
        let mut restore = plugin::command()?;
        restore.args(administrator).args(["restore", backup, "--topic=weir/saved"]);
        let said = restore.envs(s3.variables()).output().await?;
        ensure!(said.status.success(), "{said:?}");
        assert_eq!(records("saved").await?, saved, "{backup}");
        k.topic_ready("saved").await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-tools"]
async fn a_subscription_has_the_condition_paused_while_its_spec_says_so() -> anyhow::Result<()> {
    let k = with_topic("held").await?;
    for paused in [true, false] {
        k.apply(&subscription("held", &format!("topic: held, paused: {paused}"))).await?;
        k.until_ok("the status follows the spec", LONG, async || {
            let found = k.api::<Subscription>().get("held").await?;
            let conditions = found.status.context("no status")?.conditions;
            let holds = |kind| conditions.iter().any(|c| c.type_ == kind && c.status == "True");
            ensure!(holds("Ready") && holds("Paused") == paused, "{conditions:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
