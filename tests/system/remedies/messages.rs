//! Messages that cannot be decoded or filtered.

use super::site::Site;
use crate::records::start_with_stored;
use std::process::Stdio;
use weir_harness::Spawned;
use weir_harness::manual::runbook;
use weir_records::{Compression, of_encoded};

/// Drill: WeirUndecodableBatches
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn an_undecodable_batch_is_named_moved_and_published_again() {
    let alert = ["WeirUndecodableBatches"];
    let batch = of_encoded(&[0xff; 60], Compression::None, 3).unwrap();
    let (earlier, _) = start_with_stored(vec![batch]).await;
    let mut site = Site::in_folder(earlier.stop().data, 3);
    site.start(0..3).await;
    site.is_quiet(&alert).await;
    site.weir("publish t kept");
    site.weir("topic create dead");
    site.weir("subscription create s --topic t --start earliest --dead-letter-topic dead");
    site.weir("topic delete dead --yes");
    let _consumer = Spawned::new(site.command("consume --subscription s").stdout(Stdio::null()));
    site.fires(&alert).await;
    site.prometheus.shows("weir_undecodable_batches_total{outcome='failed'} > 0").await;

    let consume = runbook(alert[0]).command("weir consume").replace("TOPIC", "t");
    let (_, _, notes) = site.run(&format!("{consume} --max 1"));
    assert!(notes.contains("skipped offsets 0 to 2"), "{notes}");
    site.weir("topic create dead");
    site.weir("publish t corrected");

    site.prints("consume dead --until-end -o json", "weir-dead-batch-records").await;
    site.prometheus.shows("weir_subscription_backlog_messages == 0").await;
    site.is_quiet(&alert).await;
    site.has_records("t", &["kept", "corrected"]).await;
}

const UNFILTERED: &[&str] = &["WeirMessagesUnfiltered"];

/// The subscription `s` selects the keys that begin with `w`, and copies each key many times.
async fn with_a_costly_filter() -> Site {
    let site = Site::running(1).await;
    let joined = (0..7).fold("key".to_owned(), |text, _| format!("({text}+{text})"));
    site.weir(&format!("subscription create s --topic t --filter {joined}.startsWith('w')"));
    site
}

/// Publishes an unwanted message with a key of this size, and a wanted one. Returns what `s` gets.
fn delivered(site: &Site, key_bytes: usize) -> String {
    let lines = format!("{}:unwanted\nw:wanted\n", "x".repeat(key_bytes));
    let mut publish = site.command("publish t --key-separator :");
    assert_eq!(crate::cluster::run_command(&mut publish, lines).0, 0);
    site.weir("consume --subscription s --until-end -o raw")
}

/// Drill: WeirMessagesUnfiltered
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn messages_are_filtered_with_shorter_keys_or_a_simpler_filter() {
    let site = with_a_costly_filter().await;
    assert_eq!(delivered(&site, 10), "wanted\n");
    site.prometheus.shows("weir_unfiltered_messages_total == 0").await;
    assert_eq!(delivered(&site, 1_000_000), "unwanted\nwanted\n");
    site.fires(UNFILTERED).await;

    assert_eq!(delivered(&site, 10), "wanted\n");
    site.weir("subscription alter s --filter key.startsWith('w')");
    assert_eq!(delivered(&site, 1_000_000), "wanted\n");
    site.is_quiet(UNFILTERED).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn an_unfiltered_message_for_the_first_consumer_raises_the_alert() {
    let site = with_a_costly_filter().await;
    site.prometheus.shows("weir_subscription_backlog_messages").await;
    assert_eq!(delivered(&site, 1_000_000), "unwanted\nwanted\n");
    site.fires(UNFILTERED).await;
}
