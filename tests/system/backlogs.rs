//! Limits of backlogs on three real processes, whose leader is killed.

use crate::cluster::{
    backlog, make_topic, make_topic_of, publish_all, read_all, refreshed, spec, start, subscribe,
    weir,
};
use std::sync::Mutex;
use weir_client::consumer::Message;
use weir_client::{Client, Error, Record};
use weir_harness::{Cluster, eventually, eventually_is};
use weir_proto::v1;

async fn publish(client: &Client, count: u64, bytes: usize) -> Result<(), Error> {
    let record = Record { value: Some(vec![b'x'; bytes].into()), ..Default::default() };
    publish_all(client, "t", (0..count).map(|_| record.clone())).await
}

/// Waits until the status of `t` has a property, and returns it.
async fn status(
    client: &Client,
    holds: impl Fn(&v1::PartitionStatus) -> bool,
) -> v1::PartitionStatus {
    let found = Mutex::new(Vec::new());
    eventually("the status of t", async || {
        let all = client.describe(&["t".to_owned()]).await.unwrap_or_default();
        found.lock().unwrap().clone_from(&all);
        let holds = all.first().is_some_and(|t| !t.subscriptions.is_empty() && holds(t));
        if holds { Ok(()) } else { Err(all) }
    })
    .await;
    found.into_inner().unwrap().remove(0)
}

async fn kill_leader(cluster: &Cluster, client: &Client) {
    eventually("t has a leader", async || {
        let known = refreshed(client).await;
        let leader = known.topic("t").unwrap().partitions[0].leader;
        let leader = known.metadata.brokers.iter().find(|broker| broker.id == leader);
        leader.map(|leader| cluster.kill(&leader.name)).ok_or(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_messages_become_dead_letters_once_and_not_early_without_consumers() {
    const COUNT: u64 = 10_000;
    const TTL_MS: u64 = 300;
    let (cluster, client) = start(3).await;
    make_topic(&client, "dead", 2, 3).await;
    let (message_ttl_ms, dead_letter_topic) = (Some(TTL_MS), "dead".into());
    let wanted =
        v1::SubscriptionSpec { message_ttl_ms, dead_letter_topic, ..spec("t", Default::default()) };
    subscribe(&client, "s", wanted).await.unwrap();
    publish(&client, COUNT / 2, 10).await.unwrap();
    status(&client, |t| t.subscriptions[0].expired > 0).await;
    publish(&client, COUNT / 2, 10).await.unwrap();
    kill_leader(&cluster, &client).await;
    let done = status(&client, |t| t.subscriptions[0].backlog == 0).await;
    assert_eq!(done.subscriptions[0].expired, COUNT);
    let (published, mut dead) =
        (read_all(&client, "t", 1).await, read_all(&client, "dead", 2).await);
    let origin = |letter: &Message| -> u64 {
        str::from_utf8(letter.record.header("weir-dead-offset").unwrap()).unwrap().parse().unwrap()
    };
    dead.sort_by_key(origin);
    assert!(dead.iter().map(origin).eq(0..COUNT));
    assert!(
        dead.iter().all(|letter| letter.record.header("weir-dead-reason").unwrap() == "expired")
    );
    let ages =
        dead.iter().zip(&published).map(|(dead, first)| dead.append_time_ms - first.append_time_ms);
    // each process reads the wall clock once, in whole ms
    assert!(ages.clone().all(|age_ms| age_ms + 20 >= TTL_MS));
    println!("figure: the last expired message was moved {} ms late", ages.max().unwrap() - TTL_MS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_subscription_neither_fills_the_disk_nor_blocks_its_topic() {
    let (cluster, client) = start(3).await;
    let topic = v1::TopicSpec {
        partitions: 1,
        replicas: 3,
        retention_bytes: Some(1 << 20),
        ..Default::default()
    };
    make_topic_of(&client, "t", topic).await;
    let declare = async |name, quota, expire_after_ms| {
        let (topic, backlog_quota) = ("t".into(), Some(quota));
        let wanted =
            v1::SubscriptionSpec { topic, backlog_quota, expire_after_ms, ..Default::default() };
        subscribe(&client, name, wanted).await.unwrap();
    };
    let drops = v1::BacklogQuota { bytes: Some(1 << 20), ..Default::default() };
    declare("drops", drops, None).await;
    publish(&client, 200, 100_000).await.unwrap();
    let refuses = v1::BacklogQuota { messages: Some(5), bytes: None, refuse_publish: true };
    declare("refuses", refuses, None).await;
    publish(&client, 5, 100_000).await.unwrap();
    kill_leader(&cluster, &client).await;
    let refused = publish(&client, 1, 1).await;
    assert!(
        matches!(&refused, Err(Error::Refused { reason, .. }) if reason == "BACKLOG_FULL"),
        "{refused:?}"
    );

    // A new leader may report a backlog before it has applied the quota to the last messages.
    eventually_is("the loss is shown", true, async || {
        let bounded = status(&client, |t| {
            let are_full = t.subscriptions.iter().all(|s| s.backlog_full && s.consumers == 0);
            are_full && t.log_bytes < 5 << 20 && t.subscriptions[0].backlog <= 11
        })
        .await;
        let v1::SubscriptionStatus { overflowed, backlog: left, .. } = bounded.subscriptions[0];
        assert_eq!((bounded.high_watermark, overflowed + left), (205, 205));
        let line = format!("0 expired, {overflowed} from a full backlog");
        weir(&cluster, &["subscription", "describe", "drops"]).contains(&line)
    })
    .await;

    declare("refuses", refuses, Some(1_000)).await;
    let lost = r#"dropped_messages_total{reason="unused",subscription="default/refuses"} 5"#;
    eventually_is("the backlog is counted as lost", true, async || {
        let pages = futures::future::join_all((0..3).map(|at| cluster.get(at, "/metrics")));
        pages.await.iter().flatten().any(|page| page.contains(lost))
    })
    .await;
    eventually("the topic accepts messages", async || publish(&client, 1, 1).await).await;
    assert!(backlog(&client, "drops", &["t"]).await > 0, "only the one that was due is deleted");
}
