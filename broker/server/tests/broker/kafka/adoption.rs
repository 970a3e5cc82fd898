//! The lag of consumer groups, and subscriptions that adopt them. The partitions are spread over
//! three brokers, so most offsets come from the coordinator of another one.

use super::groups::{commit, form};
use super::trio;
use crate::node::available;
use crate::secured::metric;
use crate::trio::Trio;
use weir_harness::eventually;
use weir_kafka::codec::Code;
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;
use weir_proto::v1::publisher_client::PublisherClient;

const PARTITIONS: u32 = 3;

async fn sum(trio: &Trio, series: &str) -> f64 {
    futures::future::join_all(trio.brokers.iter().map(|b| metric(b, series))).await.iter().sum()
}

async fn of_group(trio: &Trio, name: &str) -> f64 {
    sum(trio, &format!(r#"{name}{{group="default/billing%2F%231",topic="default/t"}}"#)).await
}

async fn of_subscription(trio: &Trio, name: &str) -> Vec<f64> {
    let mut values = Vec::new();
    for at in 0..PARTITIONS {
        let labels = format!(r#"partition="{at}",subscription="default/s",topic="default/t""#);
        values.push(sum(trio, &format!("{name}{{{labels}}}")).await);
    }
    values
}

fn adopting() -> v1::SubscriptionSpec {
    v1::SubscriptionSpec {
        topic: "default/t".into(),
        mode: v1::SubscriptionMode::Group.into(),
        group_id: "billing%2F%231".into(),
        hold_retention: true,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_and_the_backlog_of_an_adopted_group_follow_its_commits_in_both_directions() {
    let trio = trio().await;
    trio.topic_with("t", PARTITIONS, 1).await;
    for partition in 0..PARTITIONS {
        let mut publisher = PublisherClient::new(trio.channel(0).await);
        let (topic, messages) = ("t".into(), vec![v1::Message::default(); 10]);
        let partition = Some(partition);
        let request = v1::PublishRequest { topic, partition, messages, ..Default::default() };
        available(async || publisher.publish(request.clone()).await).await.unwrap();
    }
    let (id, generation) = form(&trio.brokers).await;
    let set = async |offsets: [i64; 3]| {
        for (partition, offset) in (0..).zip(offsets) {
            let code = commit(&trio.brokers, (&id, generation), ("t", partition), offset).await;
            assert_eq!(code, Code::NONE);
        }
    };
    set([1, 2, 3]).await;
    trio.subscribe("s", adopting()).await;
    for (offsets, lags) in
        [([1, 2, 3], [9.0, 8.0, 7.0]), ([10, 99, 10], [0.0; 3]), ([10, 4, 0], [0.0, 6.0, 10.0])]
    {
        set(offsets).await;
        let total: f64 = lags.iter().sum();
        eventually(&format!("the lags are {lags:?}"), async || {
            of_subscription(&trio, "weir_subscription_backlog_messages").await == lags
                && of_subscription(&trio, "weir_subscription_consumers").await == [1.0; 3]
                && of_group(&trio, "weir_group_lag_records").await == total
                && (of_group(&trio, "weir_group_lag_seconds").await > 0.0) == (total > 0.0)
        })
        .await;
    }

    let mut admin = AdminClient::new(trio.operator());
    for (spec, refusal) in [
        (v1::SubscriptionSpec { filter: "size > 1".into(), ..adopting() }, "remove the settings"),
        (v1::SubscriptionSpec { mode: 0, ..adopting() }, "must be group"),
        (v1::SubscriptionSpec { group_id: "other".into(), ..adopting() }, "cannot adopt"),
    ] {
        let (name, spec) = ("s".into(), Some(spec));
        let request = v1::ApplySubscriptionRequest { name, spec, ..Default::default() };
        let refused = available(async || admin.apply_subscription(request.clone()).await).await;
        let refused = refused.unwrap_err();
        assert!(refused.message().contains(refusal), "{refused}");
    }
    let stored = trio.brokers[0].view.metadata().subscriptions["default/s"].spec.clone();
    assert_eq!(weir_rpc::declare::subscription_declared(&stored), adopting());
}
