//! Backlogs and dead letters.

use super::{alert, has_records, secure, weir};
use crate::cluster::{good, run};
use weir_harness::eventually;
use weir_harness::manual::runbook;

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
