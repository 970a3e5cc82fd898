//! Backups, restores and other work on whole logs, beside transactions.

use super::*;
use std::io::{BufRead as _, BufReader};
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_hides_nothing_from_a_backup_and_takes_nothing_from_a_backlog() {
    let (cluster, client) = launch(Cluster::builder().brokers(1).kafka());
    make_topic(&client, "t", 1, 1).await;
    let shared = spec("t", v1::SubscriptionMode::Shared);
    let backlog_quota = Some(v1::BacklogQuota { messages: Some(4), ..Default::default() });
    subscribe(&client, "purged", shared.clone()).await.unwrap();
    subscribe(&client, "bounded", v1::SubscriptionSpec { backlog_quota, ..shared }).await.unwrap();
    good(&cluster, &["publish", "t"], "0\n1\n2\n");

    // kcat holds back the end of its input, and commits only when that is closed.
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-b", &cluster.addresses("kafka")[0], "-t", "t", "-X", "transactional.id=p"]);
    let (input, mut lines) = std::io::pipe().unwrap();
    let _producer = Spawned::new(kcat.stdin(input));
    lines.write_all("aborted\n".repeat(2_000).as_bytes()).unwrap();
    let log = async || weir_client::consumer::offsets(&client, "t", 0, None).await.unwrap();
    eventually("records are held back", async || log().await.held_back > 100).await;
    let behind = publish(&client, "t", None).await.unwrap();

    good(&cluster, &["subscription", "purge", "purged", "--yes"], "");
    let path = file(&cluster, "backup");
    let mut backup = Spawned::new(cluster.weir().args(["backup", &path]).stderr(Stdio::piped()));
    let mut notes = BufReader::new(backup.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(notes.any(|note| note.contains("waiting for an open transaction in partition 0")));
    client.abort_transaction("p").await.unwrap();
    let rest = Vec::from_iter(notes);
    assert!(backup.output().status.success(), "{rest:?}");
    let (other, copy) = empty(1);
    good(&other, &["restore", &path], "");
    let restored = read_all(&copy, "t", 1).await;
    assert_eq!(Vec::from_iter(restored.iter().map(|message| message.offset)), [0, 1, 2, behind]);

    let last = publish(&client, "t", None).await.unwrap();
    eventually("the quota removes a message", async || {
        let status = client.describe(&["default/t".to_owned()]).await.unwrap().remove(0);
        status.subscriptions.iter().all(|subscription| subscription.position > 0)
    })
    .await;
    for (name, kept) in [("bounded", vec![1, 2, behind, last]), ("purged", vec![behind, last])] {
        let mut offsets = Vec::new();
        while offsets.last() != Some(&last) {
            offsets.extend(pull(&client, name).await);
        }
        assert_eq!(offsets, kept, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_a_restore_will_replace_takes_no_transaction() {
    let backup = large_backup(&start(1).await.0);
    let (cluster, client) = start(1).await;
    let _restore = unfinished_restore(&cluster, &client, &backup).await;
    let message = v1::Message::default();
    let publish =
        v1::TransactionPublish { topic: "t".into(), messages: vec![message], ..Default::default() };
    let half =
        v1::PrepareRequest { group: "shop".into(), publishes: vec![publish], ..Default::default() };
    let channel = client.any_broker().await.unwrap();
    let refused = v1::transactions_client::TransactionsClient::new(channel).prepare(half).await;
    assert_eq!(weir_client::Error::from(refused.unwrap_err()).reason(), "RESTORING");
}
