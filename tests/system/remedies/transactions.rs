//! Transactions and half messages that do not end.

use super::site::Site;
use super::{has_records, secure, weir};
use crate::cluster::administrator;
use std::time::Duration;
use weir_client::transaction::{Checks, Decision, HalfMessage, Options, ProducerGroup};
use weir_harness::manual::runbook;

#[tokio::test(flavor = "multi_thread")]
async fn undecided_half_messages_are_listed_and_decided() {
    let cluster = secure().await;
    for id in ["paid", "unpaid"] {
        let mut half = HalfMessage::new(id);
        half.publish("t", weir_client::Record { value: Some(id.into()), ..Default::default() });
        administrator(&cluster).producer_group("shop").prepare(half).await.unwrap();
    }
    let list = runbook("WeirHalfMessageUndecided").command("weir transaction list");
    assert!(weir(&cluster, &list).contains("unpaid"));

    for (decision, id) in [("transaction rollback", "unpaid"), ("transaction commit", "paid")] {
        let command = runbook("WeirHalfMessagesParked").command(&format!("weir {decision}"));
        weir(&cluster, &command.replace("GROUP", "shop").replace("ID", id));
    }
    has_records(&cluster, "t", &["paid"]).await;
}

/// Stores a half message of the group `shop` that is parked after one check. Its id is its value.
async fn prepare(site: &Site, topic: &str, id: &'static str) {
    let mut half = HalfMessage::new(id);
    half.checks = Checks {
        after: Some(Duration::ZERO),
        interval: Some(Duration::from_secs(1)),
        max: Some(1),
    };
    half.publish(topic, weir_client::Record { value: Some(id.into()), ..Default::default() });
    site.client.producer_group("shop").prepare(half).await.unwrap();
}

/// Answers all checks of the group in the same way, until a future ends.
async fn check_until(site: &Site, decision: Decision, end: impl Future<Output = ()>) {
    let group = site.client.producer_group("shop");
    tokio::select! {
        ended = group.answer_checks(|_| std::future::ready(decision)) => panic!("{ended:?}"),
        () = end => {}
    }
}

fn run_printed(site: &Site, verb: &str, id: &str) {
    let command = runbook("WeirHalfMessagesParked").command(&format!("weir transaction {verb}"));
    site.weir(&command.replace("GROUP", "shop").replace("ID", id));
}

/// Drill: WeirHalfMessagesParked
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn parked_half_messages_are_committed_rolled_back_or_resumed() {
    let alert = ["WeirHalfMessagesParked"];
    let verbs = ["commit", "rollback", "resume"];
    let site = Site::running(3).await;
    for id in verbs {
        prepare(&site, "t", id).await;
    }
    let parked = site.prometheus.shows("sum(weir_half_messages{state='parked'}) == 3");
    check_until(&site, Decision::Unknown, parked).await;
    site.fires(&alert).await;

    for verb in verbs {
        site.prints(&runbook(alert[0]).command("weir transaction list"), verb).await;
        run_printed(&site, verb, verb);
    }
    check_until(&site, Decision::Commit, site.has_records("t", &["kept", "commit", "resume"]))
        .await;
    site.is_quiet(&alert).await;
}

/// Drill: WeirHalfMessageUndecided
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn old_half_messages_are_decided_by_a_command_or_a_checker() {
    let alert = ["WeirHalfMessageUndecided"];
    let mut site = Site::running(3).await;
    for id in ["decided", "checked"] {
        prepare(&site, "t", id).await;
    }
    site.restart_in(49 * 3_600).await;
    site.fires(&alert).await;

    site.prints(&runbook(alert[0]).command("weir transaction list"), "shop").await;
    run_printed(&site, "commit", "decided");
    check_until(&site, Decision::Commit, site.is_quiet(&alert)).await;
    site.has_records("t", &["kept", "decided", "checked"]).await;
}

/// Drill: WeirTransactionUnconfirmed
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make remedies"]
async fn a_commit_is_confirmed_once_its_partition_has_a_leader() {
    let alert = ["WeirTransactionUnconfirmed"];
    let mut site = Site::running(3).await;
    site.weir("topic create single --replicas 1");
    prepare(&site, "single", "order").await;
    let holder = site.leader("single").await;
    site.stop([holder]);
    let options = Options { wait_applied: false, ..Default::default() };
    ProducerGroup::new(&site.client, "shop", options).commit("order").await.unwrap();
    site.fires(&alert).await;

    let page = runbook(alert[0]);
    site.prints(&page.command("weir transaction list"), "committing").await;
    let describe = page.command("weir transaction describe").replace("NAME", "shop order");
    site.prints(&describe, "single").await;

    site.start([holder]).await;
    site.is_quiet(&alert).await;
    site.has_records("single", &["order"]).await;
}
