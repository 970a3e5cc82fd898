//! Memory of many consumers at a broker that does not lead their partition.

use crate::load::{Load, in_parallel};
use crate::table::{Table, once};
use crate::weir::{Weir, brokers, subscription, topic};
use anyhow::Context as _;
use futures::future::try_join_all;
use weir_client::Client;
use weir_harness::Process;
use weir_proto::v1::{self, subscriber_client::SubscriberClient};

/// Consumers of one subscription, which share a connection.
const GROUP: u64 = 100;

/// Each consumer holds one message.
pub(crate) fn measure(load: &Load) -> anyhow::Result<Table> {
    let names = Vec::from_iter((0..load.scaled(10_000) / GROUP).map(|group| format!("s{group}")));
    let subscriptions = String::from_iter(names.iter().map(|name| subscription(name, "t", "")));
    let weir = Weir::start(brokers(3), &(topic("t", 1, 1, "") + &subscriptions))?;
    let known = weir.known()?;
    let leader = known.topic("t").context("no topic")?.partitions[0].leader;
    let entry =
        known.metadata.brokers.iter().find(|b| b.id != leader).context("no other broker")?;
    let processes = [weir.process_of(entry.id)?, weir.process_of(leader)?];
    let before = processes.map(Process::resident_mib);
    in_parallel(async {
        let mut streams = Vec::new();
        for subscription in names {
            let channel = Client::new(&entry.client_address)?.channel(&entry.client_address)?;
            let max_outstanding_messages = Some(1);
            let request =
                v1::ReceiveRequest { subscription, max_outstanding_messages, ..Default::default() };
            let open = async |_| {
                let mut calls = SubscriberClient::new(channel.clone());
                anyhow::Ok((calls.receive(request.clone()).await?.into_inner(), calls))
            };
            streams.extend(try_join_all((0..GROUP).map(open)).await?);
        }
        weir.latency("t", GROUP, "acked")?; // a batch for each record
        for (stream, _) in &mut streams {
            while stream.message().await?.context("a stream has ended")?.messages.is_empty() {}
        }
        let grown = |at: usize| processes[at].resident_mib() - before[at];
        Ok(once([
            ("memory at their broker, MiB", grown(0)),
            ("memory at the leader, MiB", grown(1)),
        ]))
    })
}
