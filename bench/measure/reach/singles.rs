//! The cost of single keyed messages from many addresses, which are spread over three brokers.

use super::unary::Connection;
use crate::load::Load;
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, topic};
use anyhow::Context as _;
use prost::Message as _;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use weir_harness::stats::median;
use weir_proto::v1;

const TOPIC: &str = "singles";
const WARM_UP: Duration = Duration::from_millis(500);
const RUN: Duration = Duration::from_secs(3);

/// A client with its own address and connection, and one call at a time.
struct Publisher {
    connection: Connection,
    /// Makes its keys and ids unique.
    name: String,
    has_ids: bool,
    sent: u64,
}

impl Publisher {
    /// Returns the time of each call, in µs.
    fn publish_for(&mut self, duration: Duration) -> anyhow::Result<Vec<f64>> {
        let end = Instant::now() + duration;
        let mut times = Vec::new();
        while Instant::now() < end {
            let request = self.next_request().encode_to_vec();
            let begun = Instant::now();
            self.connection.publish(&request)?;
            times.push(begun.elapsed().as_secs_f64() * 1e6);
        }
        Ok(times)
    }

    fn next_request(&mut self) -> v1::PublishRequest {
        self.sent += 1;
        let key = format!("{}-{}", self.name, self.sent);
        let message_id = if self.has_ids { key.clone() } else { String::new() };

        let value = Some(vec![7; 100].into());
        let messages = vec![v1::Message { key: Some(key.into()), value, ..Default::default() }];
        v1::PublishRequest { topic: TOPIC.into(), messages, message_id, ..Default::default() }
    }
}

/// Runs each publisher on its own thread, and returns the times of all calls.
fn run(publishers: &mut [Publisher], duration: Duration) -> anyhow::Result<Vec<f64>> {
    std::thread::scope(|scope| {
        let threads =
            publishers.iter_mut().map(|client| scope.spawn(move || client.publish_for(duration)));
        let mut times = Vec::new();
        for thread in Vec::from_iter(threads) {
            times.extend(thread.join().expect("a publisher does not panic")?);
        }
        Ok(times)
    })
}

fn measure(weir: &Weir, clients: u8, has_ids: bool, out: &mut Figures) -> anyhow::Result<()> {
    let mut publishers = Vec::new();
    for (number, server) in (1..=clients).zip(weir.cluster.servers.split(',').cycle()) {
        let connection = Connection::open(IpAddr::from([127, 0, 1, number]), server.parse()?)?;
        publishers.push(Publisher {
            connection,
            name: format!("{number}/{clients}"),
            has_ids,
            sent: 0,
        });
    }
    run(&mut publishers, WARM_UP)?;

    let processes = weir.processes();
    let cpu = || processes.iter().flat_map(|broker| broker.thread_cpu_times("")).sum::<Duration>();
    let before = cpu();
    let times = run(&mut publishers, RUN)?;
    let cpu_us = cpu().saturating_sub(before).as_secs_f64() * 1e6;

    let name = format!("{clients} × 100 B {} ids", if has_ids { "with" } else { "without" });
    out.put(format!("{name}, broker CPU time per message (µs)"), cpu_us / times.len() as f64);
    out.put(format!("{name}, messages/s"), times.len() as f64 / RUN.as_secs_f64());
    out.put(format!("{name}, p50 (µs)"), median(times).context("no publish")?);
    Ok(())
}

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    in_turns(load.rounds, load.builds(), |build| {
        let weir = Weir::start(load.brokers_of(build, 3), &topic(TOPIC, 6, 3, ""))?;
        weir.until_whole()?;

        let mut out = Figures::default();
        for (clients, has_ids) in [(1, true), (1, false), (64, true), (64, false)] {
            measure(&weir, clients, has_ids, &mut out)?;
        }
        Ok(out)
    })
}
