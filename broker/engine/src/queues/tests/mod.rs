//! Queues of one broker, in simulated time.

mod copies;
mod dead_letters;
mod definitions;
mod delays;
mod deletion;
mod policies;
mod priorities;
mod proofs;
mod shards;

use super::{Conditions, FoundQueue, Ownership, QueueSpec};
use crate::Broker;
use crate::error::ErrorKind;
use crate::publish::forward::{self, Limit};
use crate::subscribe::outlet::Inlet;
use crate::subscribe::{Consumer, Permitted, Receives, SubscriptionPartition};
use crate::testing::{self, Dice};
use std::sync::Arc;
use std::time::Duration;
use weir_core::delivery::Mode;
use weir_core::machine::metadata::state::{DeadLetterExchange, Start, SubscriptionSpec};
use weir_records::{self as records, Compression, Record};
use weir_security::Session;
use weir_store::mem::MemStore;

struct Rig {
    broker: Broker,
    ownership: Ownership,
}

fn run<T>(seed: u64, life: impl AsyncFnOnce(&Rig) -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let engine = testing::simulate(Arc::new(MemStore::default()), false, 1, Dice(seed)).await;
        let broker = Broker::new(engine);
        tokio::spawn(broker.subscriptions.clone().supervise());
        tokio::spawn(broker.schedules.clone().supervise());
        tokio::spawn(broker.queues.clone().supervise());
        let ownership = broker.queues.open().unwrap();
        life(&Rig { broker, ownership }).await
    })
}

async fn sleep(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

fn full(name: &str) -> String {
    format!("default/{name}")
}

fn durable_queue(name: &str) -> QueueSpec {
    let subscription = SubscriptionSpec {
        topic: full(name),
        mode: Mode::Shared.into(),
        start: Start::Earliest.into(),
        ack_deadline_ms: 10_000,
        ..Default::default()
    };
    QueueSpec { is_durable: true, subscription, ..Default::default() }
}

/// Lets the messages of a queue expire at once, to an exchange.
fn expire_to(spec: &mut QueueSpec, exchange: &str, key: Option<&str>) {
    spec.subscription.message_ttl_ms = 1;
    spec.queue.dead_letters =
        Some(DeadLetterExchange { exchange: exchange.into(), key: key.map(Into::into) });
}

impl Rig {
    async fn declare(&self, name: &str, adjust: impl FnOnce(&mut QueueSpec)) -> FoundQueue {
        let mut spec = durable_queue(name);
        adjust(&mut spec);
        let queue = self.broker.queues.declare(&Session::default(), &self.ownership, spec).await;
        self.broker.engine.await_positions(&full(name)).await.unwrap();
        queue.unwrap()
    }

    async fn publish(&self, queue: &str, records: &[Record]) -> Result<u64, ErrorKind> {
        let batch = records::encode(records, Compression::None, None).unwrap();
        let appended =
            forward::append(&self.broker.engine, &full(queue), 0, batch, Limit::Topic).await;
        appended.map_err(|error| error.kind)
    }

    fn permit(&self, session: &Session, queue: &str) -> Result<Permitted, ErrorKind> {
        let place = SubscriptionPartition { subscription: full(queue), ..Default::default() };
        self.broker.subscriptions.permit(session, place).map_err(|error| error.kind)
    }

    /// Attaches a consumer without credit. The session must have the grant for that.
    async fn attach(&self, session: &Session, queue: &str) -> Result<(Consumer, Inlet), ErrorKind> {
        let place = self.permit(session, queue).unwrap();
        let answers = self.broker.budget().answers(Default::default());
        let attached = self.broker.subscriptions.attach(&place, "c", Receives::Messages, &answers);
        attached.await.map_err(|error| error.kind)
    }

    /// Number of the messages that a queue has ever taken; `None` if it does not exist.
    fn taken(&self, queue: &str) -> Option<u64> {
        let view = &self.broker.engine.view;
        Some(view.partition(view.metadata().group_of(&full(queue), 0)?)?.tail.high_watermark())
    }
}
