//! Backlogs and dead letters.

use super::site::Site;
use super::{alert, has_records, secure, weir};
use crate::cluster::{good, run, spec, subscribe};
use weir_harness::eventually;
use weir_harness::manual::runbook;
use weir_proto::v1::SubscriptionMode;

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backlog_is_skipped() {
    let cluster = secure().await;
    let quota = "--backlog-quota-messages 3 --backlog-quota-when-full refusePublish";
    weir(&cluster, &format!("subscription create s --topic t {quota}"));
    let publish = || run(&cluster, &["publish", "t", "x"], "");
    eventually("publishers are refused", async || publish().2.contains("backlog")).await;

    let seek = runbook("WeirSubscriptionBacklogFull")
        .command("weir subscription seek")
        .replace("NAME", "s");
    weir(&cluster, &seek);
    eventually("publishers are accepted", async || publish().0 == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_messages_are_delivered_after_a_seek() {
    let cluster = secure().await;
    let begun = (weir_proto::now_ms() - 60_000).to_string();
    let quota = "--backlog-quota-messages 1 --backlog-quota-when-full dropOldest";
    weir(&cluster, &format!("subscription create s --topic t {quota}"));
    good(&cluster, &["publish", "t"], "a\nb\nc\n");
    alert(&cluster, "weir_subscription_dropped_messages_total", true).await;

    weir(&cluster, "subscription alter s --backlog-quota-messages 100");
    let seek = runbook("WeirSubscriptionDropsMessages").command("weir subscription seek");
    weir(&cluster, &seek.replace("NAME", "s").replace("TIME", &begun));
    assert_eq!(weir(&cluster, "consume --subscription s --max 3 -o raw"), "a\nb\nc\n");
}

/// Drill: WeirDeadLetterTopicMissing
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_move_once_their_topic_is_declared() {
    let cluster = secure().await;
    weir(&cluster, "topic create dead");
    let dead_letters = "--dead-letter-topic dead --dead-letter-max-deliveries 1";
    weir(&cluster, &format!("subscription create s --topic t {dead_letters}"));
    weir(&cluster, "topic delete dead --yes");
    weir(&cluster, "publish t failing");
    weir(&cluster, "consume --subscription s --max 1 --nack");
    alert(&cluster, "weir_subscription_dead_letter_topic_missing", true).await;

    weir(&cluster, "topic create dead");
    alert(&cluster, "weir_subscription_dead_letter_topic_missing", false).await;
    has_records(&cluster, "dead", &["failing"]).await;
}

/// Drill: WeirSubscriptionBehind; WeirSubscriptionHasNoConsumers
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn an_old_backlog_ends_with_a_consumer_or_with_its_subscription() {
    let alerts = ["WeirSubscriptionBehind", "WeirSubscriptionHasNoConsumers"];
    let mut site = Site::running(3).await;
    site.restart_in(1_000).await;

    let remedies =
        [("read", "consume --max 1 --subscription"), ("unread", "subscription delete --yes")];
    for (name, remedy) in remedies {
        site.weir(&format!("subscription create {name} --topic t --start earliest"));
        site.fires(&alerts).await;
        site.weir(&format!("{remedy} {name}"));
        site.is_quiet(&alerts).await;
    }
    site.has_records("t", &["kept"]).await;
}

/// Drill: WeirSubscriptionHasNoConsumers; WeirSubscriptionDropsMessages
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn an_unread_subscription_is_limited_expires_and_is_created_again() {
    let drops = ["WeirSubscriptionDropsMessages"];
    let begun = (weir_proto::now_ms() - 60_000).to_string();
    let site = Site::running(3).await;
    site.weir("subscription create s --topic t --start earliest");
    site.weir("publish t second");
    site.fires(&["WeirSubscriptionHasNoConsumers"]).await;

    site.weir("subscription alter s --backlog-quota-messages 1");
    site.prometheus.shows("weir_subscription_backlog_messages == 1").await;
    site.fires(&drops).await;

    // Only the API takes less than an hour.
    let mut expiring = spec("t", SubscriptionMode::Exclusive);
    expiring.expire_after_ms = Some(2_000);
    subscribe(&site.client, "s", expiring).await.unwrap();
    site.is_quiet(&["WeirSubscriptionHasNoConsumers"]).await;
    let expired = "increase(weir_subscription_dropped_messages_total{reason='unused'}[1h]) > 0";
    site.prometheus.shows(expired).await;

    site.weir("subscription create s --topic t");
    let seek = runbook(drops[0]).command("weir subscription seek");
    site.weir(&seek.replace("NAME", "s").replace("TIME", &begun));
    assert_eq!(site.weir("consume --subscription s --max 2 -o raw"), "kept\nsecond\n");
    site.is_quiet(&drops).await;
}

/// Drill: WeirSubscriptionBacklogFull
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_full_backlog_ends_with_a_consumer_a_seek_or_a_higher_quota() {
    let alert = ["WeirSubscriptionBacklogFull"];
    let site = Site::running(3).await;
    let quota = "--backlog-quota-messages 3 --backlog-quota-when-full refusePublish";
    site.weir(&format!("subscription create s --topic t {quota}"));

    let seek = runbook(alert[0]).command("weir subscription seek").replace("NAME", "s");
    let raise = "subscription alter s --backlog-quota-messages 100";
    for remedy in ["consume --subscription s --until-end", &seek, raise] {
        site.prints("publish t x", "backlog").await;
        site.fires(&alert).await;
        site.weir(remedy);
        site.is_quiet(&alert).await;
        site.weir("publish t accepted");
    }
    assert_eq!(site.weir("consume t --until-end -o raw").matches("accepted").count(), 3);
}

/// Drill: WeirDeadLetterTopicMissing; WeirDeadLettersStay
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn dead_letters_stay_until_their_topic_is_declared_or_corrected() {
    let alerts = ["WeirDeadLetterTopicMissing", "WeirDeadLettersStay"];
    let remedies = [
        ("topic create dead", "dead"),
        ("subscription alter s --dead-letter-topic other", "other"),
    ];
    for (remedy, topic) in remedies {
        let site = with_dead_letters().await;
        site.weir("topic create other");
        site.weir("topic delete dead --yes");
        site.weir("consume --subscription s --max 1 --nack");
        site.fires(&alerts).await;

        site.weir(remedy);
        site.has_records(topic, &["kept"]).await;
        site.is_quiet(&alerts).await;
    }
}

/// Drill: WeirDeadLettersStay
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn dead_letters_move_once_their_topic_accepts_them() {
    let site = with_dead_letters().await;
    let quota = "--backlog-quota-messages 1 --backlog-quota-when-full refusePublish";
    site.weir(&format!("subscription create full --topic dead {quota}"));
    site.prints("publish dead x", "backlog").await;
    site.weir("consume --subscription s --max 1 --nack");
    site.fires(&["WeirDeadLettersStay"]).await;
    site.logs("backlog").await;

    site.weir("subscription alter full --backlog-quota-messages 100");
    site.prints("consume dead --until-end -o raw", "kept").await;
    site.is_quiet(&["WeirDeadLettersStay"]).await;
}

async fn with_dead_letters() -> Site {
    let site = Site::running(3).await;
    site.weir("topic create dead");
    let dead_letters = "--dead-letter-topic dead --dead-letter-max-deliveries 1";
    site.weir(&format!("subscription create s --topic t --start earliest {dead_letters}"));
    site
}
