//! `weir topic recall`.

use crate::cluster::archives::*;
use crate::cluster::*;
use std::fs;
use std::sync::mpsc;
use weir_client::subscriber::Subscriber;
use weir_harness::eventually;

const RECALL: [&str; 4] = ["topic", "recall", "t", "--yes"];

#[tokio::test(flavor = "multi_thread")]
async fn a_recalled_topic_needs_no_bucket_and_keeps_its_positions_and_scheduled_messages() {
    let (folder, bucket) = (tempfile::tempdir().unwrap(), Bucket::create());
    let settings = folder.path().join("settings.yaml");
    fs::write(&settings, format!("archive: {{url: '{}', interval: 1s}}", bucket.url())).unwrap();
    let (cluster, client) = launch(small(3).arg("--settings").arg(&settings));
    make_topic(&client, "t", 2, 3).await;
    assert!(weir(&cluster, &RECALL).contains("all records of default/t are on the disks"));

    for name in ["done", "open"] {
        weir(&cluster, &["subscription", "create", name, "--topic", "t", "--mode", "shared"]);
    }
    let mut published = publish_numbers(&client, "t", 0, 0..40).await;
    consume_numbers(&client, "done", 40, None).await;
    make_cold(&client, &["t"]).await;
    weir(&cluster, &["group", "reset", "billing", "--topic", "t", "--to", "latest"]);
    published.extend(publish_numbers(&client, "t", 1, 40..50).await);
    let group = |cluster: &_| {
        let described = weir(cluster, &["group", "describe", "billing", "-o", "json"]);
        let described: serde_json::Value = serde_json::from_str(&described).unwrap();
        [0, 1].map(|partition| described["partitions"][partition]["offset"].as_u64())
    };
    weir(&cluster, &["publish", "t", "--delay", "1h", "later"]);

    fs::write(&settings, "{}").unwrap();
    eventually("the consumer is forgotten", async || {
        let (code, _, said) = run(&cluster, &RECALL, "");
        if code == 0 { Ok(()) } else { Err(said) }
    })
    .await;
    bucket.disconnect();
    let (cluster, client) = launch(cluster.stop());

    assert_eq!(read_numbers(&client, "t", 2).await, published);
    assert_eq!(consume_numbers(&client, "open", 50, None).await, published);
    assert_eq!(consume_numbers(&client, "done", 10, None).await, published[40..]);
    assert_eq!(group(&cluster), [Some(40), Some(0)]);
    assert!(weir(&cluster, &["scheduled", "list", "t"]).contains("later"));
    assert!(weir(&cluster, &RECALL).contains("all records of default/t are on the disks"));
    publish_numbers(&client, "t", 0, 50..51).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_that_would_lose_something_or_fails_leaves_the_topic_as_it_is() {
    let bucket = Bucket::create();
    let (cluster, client) = launch(archiving(1, bucket.url()));
    let is_refused = async |cause: &str| {
        eventually(cause, async || {
            let (code, _, said) = run(&cluster, &RECALL, "");
            assert_ne!(code, 0, "{cause}");
            if said.contains(cause) { Ok(()) } else { Err(said) }
        })
        .await;
    };
    make_topic(&client, "t", 1, 1).await;
    weir(&cluster, &["subscription", "create", "s", "--topic", "t"]);
    let mut published = publish_numbers(&client, "t", 0, 0..40).await;
    make_cold(&client, &["t"]).await;
    let id = refreshed(&client).await.topic("t").unwrap().id;

    alter_topic(&client, "t", |spec| spec.local_retention_ms = Some(3_600_000)).await;
    is_refused("would leave again").await;
    alter_topic(&client, "t", |spec| spec.local_retention_ms = None).await;

    weir(&cluster, &["subscription", "snapshot", "s", "before"]);
    logs_show(&client, "t", "the snapshot has a position", |log| log.subscriptions.len() == 2)
        .await;
    is_refused("snapshot before would lose its position").await;
    weir(&cluster, &["subscription", "snapshot", "s", "before", "--delete"]);

    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    next(&mut subscriber).await;
    is_refused("subscription default/s is being read").await;
    subscriber.close().await;

    let plan = async || weir_backup::Recall::plan(&client, "t").await.ok().flatten();
    let recall = eventually("the consumer has left", plan).await;
    published.extend(publish_numbers(&client, "t", 0, 40..41).await);
    let error = recall.run(&client, std::sync::Arc::new(Quiet), std::future::pending()).await;
    assert!(error.unwrap_err().to_string().contains("has received records"));

    published.extend(publish_numbers(&client, "t", 0, 41..42).await);
    let recall = eventually("nothing prevents it", plan).await;
    weir(&cluster, &["subscription", "purge", "s", "--yes"]);
    let error = recall.run(&client, std::sync::Arc::new(Quiet), std::future::pending()).await;
    assert!(error.unwrap_err().to_string().contains("one of its positions has changed"));

    let recall = eventually("nothing prevents it", plan).await;
    let (sender, progress) = mpsc::sync_channel(0);
    let meanwhile = async {
        let begun = tokio::task::spawn_blocking(move || progress.recv().map(|()| progress));
        let _held = begun.await.unwrap().unwrap();
        is_refused("would end the present restore or recall").await;
        weir(&cluster, &["group", "reset", "late", "--topic", "t", "--to", "latest"]);
    };
    let copy = recall.run(&client, std::sync::Arc::new(Held(sender)), std::future::pending());
    let (error, ()) = tokio::join!(copy, meanwhile);
    assert!(error.unwrap_err().to_string().contains("a group has committed offsets"));

    published.extend(publish_numbers(&client, "t", 0, 42..43).await);
    assert_eq!(refreshed(&client).await.topic("t").unwrap().id, id);
    assert_eq!(read_numbers(&client, "t", 1).await, published);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_trimmed_during_a_recall_do_not_return() {
    let bucket = Bucket::create();
    let (cluster, client) = launch(archiving(1, bucket.url()));
    make_topic(&client, "t", 1, 1).await;
    let published = publish_numbers(&client, "t", 0, 0..40).await;
    make_cold(&client, &["t"]).await;
    alter_topic(&client, "t", |spec| spec.local_retention_ms = None).await;

    let recall = weir_backup::Recall::plan(&client, "t").await.unwrap().unwrap();
    let (sender, progress) = mpsc::sync_channel(0);
    let meanwhile = async {
        let begun = tokio::task::spawn_blocking(move || progress.recv().map(|()| progress));
        let _held = begun.await.unwrap().unwrap();
        weir(&cluster, &["topic", "trim", "t", "--before", "10", "--yes"]);
    };
    let copy = recall.run(&client, std::sync::Arc::new(Held(sender)), std::future::pending());
    tokio::join!(copy, meanwhile).0.unwrap();

    refreshed(&client).await;
    assert_eq!(read_numbers(&client, "t", 1).await, published[10..]);
}

struct Quiet;

impl weir_backup::Observer for Quiet {
    fn copied(&self, _: u64) {}

    fn note(&self, _: String) {}
}

/// Reports that the copy has begun, and holds it until the receiver is dropped.
struct Held(mpsc::SyncSender<()>);

impl weir_backup::Observer for Held {
    fn copied(&self, _: u64) {
        tokio::task::block_in_place(|| self.0.send(()).and_then(|()| self.0.send(())).ok());
    }

    fn note(&self, _: String) {}
}
