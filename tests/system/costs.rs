//! Measures what a broker pays for being ready for a bad day: its start after a kill, and its scrub.

use crate::cluster::{in_sync, launch, make_topic, weir};
use std::time::{Duration, Instant};
use weir_harness::{Cluster, setting};

/// Returns the records per second.
fn produce(cluster: &Cluster, topic: &str, records: u32, bytes: u32) -> f64 {
    let line = format!("bench produce --topic={topic} --records={records} --size={bytes} -o json");
    let printed = weir(cluster, &Vec::from_iter(line.split(' ')));
    serde_json::from_str::<serde_json::Value>(&printed).unwrap()["records_per_second"]
        .as_f64()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes gigabytes: make costs"]
async fn a_start_after_a_kill_with_two_thousand_written_partitions_keeps_its_memory_limit() {
    let (cluster, client) = launch(Cluster::builder().env("WEIR_MEMORY_LIMIT", "512Mi"));
    make_topic(&client, "t", 2_000, 1).await;
    produce(&cluster, "t", 2_000 * 1_000, 1_024); // 1,000 records to each partition in turn

    let down = cluster.kill_all();
    let begun = Instant::now();
    let (cluster, client) = launch(down);
    in_sync(&client, "t", 1).await;
    let partitions = client.describe(&["t".to_owned()]).await.unwrap();
    assert_eq!(partitions.iter().filter(|p| p.high_watermark > 0).count(), 2_000);

    let peak = cluster.serve().peak_mib();
    println!("the start took {:?}, and {peak:.0} MiB at its peak", begun.elapsed());
    assert!(peak < 512.0);
}

async fn restarted(cluster: Cluster, scrubs: bool) -> Cluster {
    const COMPLETE: &str = r#"{"group": 0, "is_complete": true, "is_urgent": false,
        "pass_age": {"secs": 0, "nanos": 0}, "age": {"secs": 0, "nanos": 0}}"#;
    let down = cluster.stop();
    std::fs::write(down.data.path().join("scrub"), if scrubs { "" } else { COMPLETE }).unwrap();

    let cluster = down.start();
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster
}

/// The rate of publishing varies by more than the scrub costs; the time of an idle broker does not.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes gigabytes: make costs"]
async fn processor_time_with_and_without_the_scrub_in_turns() {
    const TURN: Duration = Duration::from_secs(20);
    let (mut cluster, client) = launch(Cluster::builder());
    make_topic(&client, "old", 1, 1).await;
    produce(&cluster, "old", 200_000, 1_024);

    for scrubs in [true, false, false, true] {
        cluster = restarted(cluster, scrubs).await;
        let before = cluster.serve().cpu_time();
        tokio::time::sleep(TURN).await;

        let percent = 100.0 * (cluster.serve().cpu_time() - before).div_duration_f64(TURN);
        let scrubbed_mb = cluster.metric(0, "weir_scrubbed_bytes_total").await / 1e6;
        println!("{percent:.2}% of a core while {scrubbed_mb:.0} MB were scrubbed");
        assert_eq!(scrubbed_mb > 1.0, scrubs);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes gigabytes: make costs"]
async fn publishing_with_and_without_the_scrub_in_turns() {
    let (mut cluster, client) = launch(Cluster::builder());
    make_topic(&client, "old", 1, 1).await;
    produce(&cluster, "old", 200_000, 1_024);
    weir(&cluster, &["topic", "create", "t", "--partitions=3", "--retention-bytes=64Mi"]);

    let mut ratios = Vec::new();
    for round in 0..setting("ROUNDS", 40) {
        let mut rates = [0.0; 2];
        for scrubs in [round % 2 == 0, round % 2 == 1] {
            cluster = restarted(cluster, scrubs).await;
            rates[usize::from(scrubs)] = produce(&cluster, "t", 1_000_000, 1_024);
            assert_eq!(cluster.metric(0, "weir_scrubbed_bytes_total").await > 1e6, scrubs);
        }
        ratios.push(rates[1] / rates[0]);
    }
    ratios.sort_by(f64::total_cmp);
    println!(
        "rate with the scrub, times that without: {:.2} of {ratios:.2?}",
        ratios[ratios.len() / 2]
    );
}
