//! Each library's consumer with a backlog that is only in the archive.

use super::adapter::Adapter;
use super::run::{Run, can};
use super::scenarios::{MEDIUM, spec};
use super::{ADAPTERS, built, selected, serving};
use crate::cluster::archives::{Bucket, SMALL_OBJECTS, files, is_stalled_by, make_cold};
use futures::FutureExt as _;
use serde_json::{Value, json};
use std::panic::AssertUnwindSafe;
use weir_harness::{Cluster, PATIENCE};
use weir_proto::v1::SubscriptionMode::Shared;

const TOPIC: &str = "t";

fn start(hello: &Value, bucket: &Bucket) -> Cluster {
    let brokers = serving(hello, [TOPIC.to_owned()].into_iter()).env(SMALL_OBJECTS, "1");
    brokers.args(["--archive", &bucket.url(), "--archive-interval=1s"]).start()
}

async fn fill(run: &Run<'_>) {
    run.declare(1, spec(Shared, MEDIUM)).await;
    run.publish(24).await;
    make_cold(&run.client, &[TOPIC]).await;
}

/// Opens a consumer. It must get nothing, not even the messages that are published meanwhile.
async fn is_stalled(run: &Run<'_>, cause: &str) {
    let consumer = run.open(10).await.unwrap();
    is_stalled_by(&run.client, cause).await;

    // In place of a confirmation, the driver would read the cold records.
    if can(run.hello, "confirm") {
        run.publish(8).await;
    }
    assert_eq!(run.held(&consumer).await, 0, "cold records were skipped");
}

async fn waits_for_the_bucket(run: &Run<'_>, bucket: &Bucket) {
    bucket.disconnect();
    is_stalled(run, "archive").await;
    bucket.connect();
}

/// The library may end the first consumer at the error, so a second one follows.
async fn stops_at_damage(run: &Run<'_>, bucket: &Bucket) {
    let read = |file| (std::fs::read(&file).unwrap(), file);
    let segments = Vec::from_iter(files(&bucket.path().join("segments")).into_iter().map(read));
    for (bytes, file) in &segments {
        std::fs::write(file, vec![0; bytes.len()]).unwrap();
    }
    is_stalled(run, "damage").await;

    for (bytes, file) in &segments {
        std::fs::write(file, bytes).unwrap();
    }
    run.open(10).await.unwrap();
}

/// Plays a fault of the bucket with new brokers. Afterwards, each message must arrive once.
async fn play(adapter: Adapter, fault: impl AsyncFn(&Run<'_>, &Bucket)) {
    let hello = tokio::time::timeout(PATIENCE, adapter.call(json!({"do": "hello"})));
    let hello = hello.await.unwrap().unwrap();
    let bucket = Bucket::create();
    let cluster = start(&hello, &bucket);
    let run = Run::new(&cluster, &adapter, &hello, TOPIC.to_owned());

    let played = async {
        fill(&run).await;
        fault(&run, &bucket).await;
        run.judge().await;
    };
    if tokio::time::timeout(PATIENCE, played).await.is_err() {
        panic!("it does not end: {}", run.progress().await);
    }
}

/// The embedded adapters take a consumer's error for a failure, so they do not play.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python, Go, Node and Java: make clients"]
async fn no_library_skips_a_cold_record() {
    let mut failed = Vec::new();
    for name in selected(ADAPTERS.into_iter().filter(|name| !["rust", "http"].contains(name))) {
        let program = built(name);
        let played = AssertUnwindSafe(async {
            play(Adapter::process(&program), waits_for_the_bucket).await;
            play(Adapter::process(&program), stops_at_damage).await;
        });

        match played.catch_unwind().await {
            Ok(()) => println!("{name} reads cold records"),
            Err(_) => failed.push(name),
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}
