//! Publishers and workers, for any protocol.

use super::link::{ConsumerLink, PublisherLink};
use super::scene::{Scene, bounded};
use crate::history::{Consumer, ConsumerId, Delivery, Ending, MessageId, Receipt};
use crate::scenario::arrangement::NodeId;
use crate::scenario::steps::{Burst, Envelope, Manner, Reaction, Settlement, Worker};
use anyhow::Result;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

const PUBLISH_PAUSE: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn publish<L: PublisherLink>(scene: &Scene, burst: &Burst) {
    // A publisher whose broker is down has sent nothing, and is owed nothing.
    let Ok(mut link) = bounded(L::connect(scene, burst)).await else { return };

    let size = if burst.manner == Manner::OneByOne { 1 } else { burst.messages.len() };
    let is_transactional = matches!(burst.manner, Manner::Committed | Manner::RolledBack);
    for messages in burst.messages.chunks(size) {
        let batch = scene.offer(messages, is_transactional);
        if burst.manner == Manner::RolledBack {
            scene.conclude(batch.clone(), Receipt::Aborted("rolled back".to_owned()));
        }
        if let Err(error) = bounded(link.publish(scene, burst, batch.clone())).await {
            return scene.conclude(batch, Receipt::Unknown(error.to_string()));
        }
        sleep(PUBLISH_PAUSE).await;
    }
}

/// Runs a worker until the sender of `dismissal` is dropped.
pub(super) async fn work<L: ConsumerLink>(
    scene: &Scene,
    worker: &Worker,
    dismissal: watch::Receiver<()>,
) {
    let mut running = RunningWorker { scene, worker, dismissal, failures_left: BTreeMap::new() };
    while running.dismissal.has_changed().is_ok() {
        let id = scene.record(|history, opened| {
            let consumer = Consumer { worker: worker.clone(), opened, ..Default::default() };
            history.consumers.push(consumer);
            history.consumers.len() - 1
        });

        let result = running.consume::<L>(id).await;
        let is_broken = result.is_err();
        let ending = result.unwrap_or_else(|error| Ending::Broken(error.to_string()));
        scene.record(|history, now| {
            history.consumers[id].left.get_or_insert(now);
            history.consumers[id].ending = Some((now, ending));
        });

        if is_broken {
            sleep(RECONNECT_PAUSE).await;
        }
    }
}

struct RunningWorker<'a> {
    scene: &'a Scene,
    worker: &'a Worker,
    dismissal: watch::Receiver<()>,
    /// For each message that the worker has seen.
    failures_left: BTreeMap<MessageId, usize>,
}

impl RunningWorker<'_> {
    /// Serves one connection. It reads ahead, so that the history shows all that the worker holds.
    async fn consume<L: ConsumerLink>(&mut self, consumer: ConsumerId) -> Result<Ending> {
        let scene = self.scene;
        let mut link = bounded(L::attach(scene, self.worker, consumer)).await?;
        scene.record(|history, now| history.consumers[consumer].attached = Some(now));

        let mut waiting = VecDeque::new();
        let mut held = Vec::new();
        let mut due = Instant::now();
        let ending = loop {
            tokio::select! {
                biased;
                _ = self.dismissal.changed() => break Ending::Closed,
                received = link.receive() => {
                    let (content, input) = received?;
                    let index = scene.record(|history, received| {
                        let delivery = Delivery { consumer, content, received, ..Default::default() };
                        history.deliveries.push(delivery);
                        history.deliveries.len() - 1
                    });
                    if waiting.is_empty() {
                        due = Instant::now() + self.worker.pace;
                    }
                    waiting.push_back((index, input));
                    continue;
                }
                () = sleep_until(due), if !waiting.is_empty() => {}
            }

            let (index, input) = waiting.pop_front().unwrap();
            let message = scene.history.borrow().deliveries[index].content.message;
            let reaction = self.react(message);
            scene.record(|history, now| history.deliveries[index].reaction = Some((now, reaction)));

            match (reaction, self.worker.forwards_to) {
                (Reaction::Crash, _) => break Ending::CrashedOn(message),
                (Reaction::Hold, _) => held.push(input),
                (Reaction::Settle(Settlement::Ack), Some(target)) => {
                    let output = self.offer_output(index, target);
                    bounded(link.forward(scene, input, output)).await?;
                }
                (Reaction::Settle(settlement), _) => {
                    bounded(link.settle(input, settlement)).await?
                }
            }
            due = Instant::now() + self.worker.pace;
        };

        scene.record(|history, now| history.consumers[consumer].left = Some(now));
        if ending == Ending::Closed {
            bounded(link.close()).await?;
        }
        Ok(ending)
    }

    fn react(&mut self, message: MessageId) -> Reaction {
        let ack = Reaction::Settle(Settlement::Ack);
        let Some(flaw) = self.worker.flaw else { return ack };

        let is_chosen = self.failures_left.len().is_multiple_of(flaw.every);
        let times = if is_chosen { flaw.times } else { 0 };
        let left = self.failures_left.entry(message).or_insert(times);
        if *left == 0 {
            return ack;
        }
        *left -= 1;
        flaw.reaction
    }

    /// Records the message that is made from a delivery.
    fn offer_output(&self, delivery: usize, target: NodeId) -> MessageId {
        let content = self.scene.history.borrow().deliveries[delivery].content.clone();
        let Envelope { key, color, .. } = self.scene.message(content.message).envelope;
        // A copied time of expiry stays valid, and may have passed.
        let lifetime = content.has_expiry.then_some(Duration::ZERO);
        let envelope =
            Envelope { key, color, routing_key: Some(color), lifetime, ..Default::default() };

        let is_transactional = self.worker.is_transactional;
        let output = self.scene.offer(&[(target, envelope)], is_transactional).start;
        self.scene.record(|history, _| {
            history.messages[output].forwarded_from = Some(content.message);
            history.deliveries[delivery].committed_with = is_transactional.then_some(output);
        });
        output
    }
}
