//! Flink turns `orders` into `invoices` with its exactly-once sink.

use super::{Application, System};
use crate::clients::built;
use crate::kafka::probe;
use std::collections::BTreeSet;
use tokio::process::Command;
use weir_harness::eventually_is;

const ORDERS_PER_ROUND: u32 = 600;

async fn send(system: &System, round: u32) {
    let orders = round * ORDERS_PER_ROUND..(round + 1) * ORDERS_PER_ROUND;
    let lines: Vec<_> = orders.map(|order| format!("{order} {order}")).collect();

    let mut arguments = vec!["write", system.bootstrap.as_str(), "orders"];
    arguments.extend(lines.iter().map(String::as_str));
    probe(&arguments).await;
}

/// Waits until each order up to the end of a round has a committed invoice. Panics if one has two.
async fn await_invoices(system: &System, round: u32) {
    eventually_is("no order lacks an invoice", None, async || {
        let mut invoiced = BTreeSet::<u32>::new();
        for invoice in system.read("invoices").await {
            let (order, _) = invoice.value.split_once(' ').unwrap();
            assert!(invoiced.insert(order.parse().unwrap()), "order {order} has two invoices");
        }

        (0..(round + 1) * ORDERS_PER_ROUND).find(|order| !invoiced.contains(order))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java: make kafka-clients"]
async fn flink_writes_each_record_once_although_its_job_fails_and_brokers_are_killed() {
    let mut command = Command::new(built("kafka-flink-java"));
    let system = System::start().await;
    system.create("orders", 3).await;
    system.create("invoices", 3).await;
    command.arg(&system.bootstrap).arg(system.folder.path());
    let flink = Application::start("flink", &mut command);

    // The job fails at its second checkpoint with orders, so in the second round at the latest.
    for round in 0..2 {
        send(&system, round).await;
        await_invoices(&system, round).await;
    }
    let invoices = system.read("invoices").await;
    let is_restored = invoices.iter().any(|invoice| invoice.value.ends_with(" restored"));
    assert!(is_restored, "the job did not recover from a checkpoint");

    // The job takes seconds for a round, so each broker dies while orders are processed.
    for (round, broker) in (2..).zip(1..=3) {
        send(&system, round).await;
        system.kill(broker).await;
        system.leaders().await;
        await_invoices(&system, round).await;
    }
    assert!(flink.stop().await.success());
}
