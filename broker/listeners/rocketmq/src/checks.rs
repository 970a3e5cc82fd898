//! Asks producers for the outcome of undecided half messages, on their telemetry streams.
//!
//! The protocol does not show which producers have a checker, so all producers of a topic are asked
//! in turn. Only the one whose turn it is polls the coordinator. The load on the coordinators
//! therefore grows with the number of topics, and not with that of producers.

use crate::call::MqCall;
use crate::{message, v2};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::transactions::{Question, TransactionName};
use weir_gateway::LogRecord;
use weir_gateway::message::ROCKETMQ;
use weir_rpc::response::{EncodedResponse, wire_bytes};
use weir_security::Session;

/// Limit of the topics about which one stream is asked.
const TOPICS_MAX: usize = 256;
/// Pause of a topic after a poll that has failed or found nothing.
const POLL_PAUSE: Duration = Duration::from_secs(1);
/// Pause of a producer without a grant for the topic. Each denial is counted and audited.
const DENIED_PAUSE: Duration = Duration::from_mins(10);

/// The right to poll for a topic. Tokio grants it in the order of the requests.
type Turn = tokio::sync::Mutex<()>;

/// The turns of this broker by the full name of their topic. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Turns(Arc<Mutex<HashMap<String, Weak<Turn>>>>);

impl Turns {
    fn of(&self, topic: &str) -> Arc<Turn> {
        let mut table = self.0.lock();
        if let Some(turn) = table.get(topic).and_then(Weak::upgrade) {
            return turn;
        }
        if table.len() == table.capacity() {
            table.retain(|_, turn| turn.strong_count() > 0);
        }
        let turn = Arc::default();
        table.insert(topic.to_owned(), Arc::downgrade(&turn));
        turn
    }
}

/// The checks of one telemetry stream. They end when it is dropped.
pub(crate) struct Checks {
    call: Arc<MqCall>,
    turns: Turns,
    topics: HashSet<String>,
    tasks: JoinSet<()>,
    sender: mpsc::Sender<EncodedResponse>,
    commands: mpsc::Receiver<EncodedResponse>,
}

impl Checks {
    pub(crate) fn new(call: Arc<MqCall>, turns: Turns) -> Self {
        let (sender, commands) = mpsc::channel(1);
        Self { call, turns, topics: HashSet::new(), tasks: JoinSet::new(), sender, commands }
    }

    /// Adds the topics in the settings of a producer. Refusals are left to the calls that send.
    pub(crate) fn watch(&mut self, topics: &[v2::Resource]) {
        for resource in topics.iter().take(TOPICS_MAX).cloned().map(Some) {
            let Ok(topic) = self.call.topic(&resource) else { continue };
            if self.topics.len() < TOPICS_MAX && self.topics.insert(topic.clone()) {
                let watch = Watch {
                    // The producer has not made these requests, so its quota does not count them.
                    session: Session { is_counted: true, ..self.call.session.clone() },
                    call: self.call.clone(),
                    turn: self.turns.of(&topic),
                    group: TransactionName::new(topic),
                    resource,
                    sender: self.sender.clone(),
                };
                self.tasks.spawn(watch.run());
            }
        }
    }

    /// Waits for the next command. No command is lost if the wait is cancelled.
    pub(crate) async fn next(&mut self) -> Option<EncodedResponse> {
        self.commands.recv().await
    }
}

/// The checks of one topic on one stream.
struct Watch {
    call: Arc<MqCall>,
    session: Session,
    turn: Arc<Turn>,
    group: TransactionName,
    /// The topic as the producer has named it.
    resource: Option<v2::Resource>,
    sender: mpsc::Sender<EncodedResponse>,
}

impl Watch {
    async fn run(self) {
        loop {
            let Ok(due) = self.poll_in_turn().await else {
                sleep(DENIED_PAUSE).await;
                continue;
            };
            // The turn has passed on, so a producer that does not read delays no other.
            let commands = Vec::from_iter(due.into_iter().filter_map(|one| self.command(one)));
            let asked = commands.into_iter().map(|(half, command)| self.ask(half, command));
            futures::future::join_all(asked).await;
        }
    }

    /// Takes the half messages that are due. Fails only if the producer has no grant.
    async fn poll_in_turn(&self) -> Result<Vec<Question>, Error> {
        let _turn = self.turn.lock().await;
        let broker = self.call.broker();
        if broker.partition_route(self.group.scope(), 0).is_some() {
            match broker.transactions.checks(&self.session, &self.group, Duration::ZERO).await {
                Ok(due) if !due.is_empty() => return Ok(due),
                Err(error) if error.kind == ErrorKind::Denied => return Err(error),
                _ => {}
            }
        }
        sleep(POLL_PAUSE).await;
        Ok(Vec::new())
    }

    /// Encodes a question if there is memory for it. One that is left out becomes due again.
    fn command(&self, question: Question) -> Option<(TransactionName, EncodedResponse)> {
        let Question { name, topic, record, .. } = question;
        // A producer group of another protocol may have the name of the topic. This checker would
        // not know its half messages, and might roll them back.
        if topic != self.group.scope() || record.header(ROCKETMQ).is_none() {
            return None;
        }
        let stored = LogRecord { offset: 0, append_time_ms: weir_records::now_ms(), record };
        let check = v2::RecoverOrphanedTransactionCommand {
            message: Some(message::of_record(self.resource.clone(), 0, stored)),
            transaction_id: name.half_id()?.to_owned(),
        };
        let command = v2::TelemetryCommand {
            recover_orphaned_transaction_command: Some(check),
            ..Default::default()
        };
        let held = self.call.answers().try_take(wire_bytes(&command))?;
        Some((name, EncodedResponse::new(&command, held)))
    }

    /// Counts the check once the connection has taken its command, because most clients send
    /// nothing if they do not know the outcome.
    async fn ask(&self, half: TransactionName, command: EncodedResponse) {
        let (ended, is_taken) = oneshot::channel();
        let command = command.on_end(move |is_taken| _ = ended.send(is_taken));
        if self.sender.send(command).await.is_ok() && is_taken.await == Ok(true) {
            // After a failure, the producer has decided, or the half message becomes due again.
            let _ = self.call.broker().transactions.decide(&self.session, &half, None, false).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_share_the_turn_of_their_topic_and_unused_turns_are_forgotten() {
        let turns = Turns::default();
        let kept = turns.of("a/kept");
        for number in 0..1_000 {
            assert!(!Arc::ptr_eq(&kept, &turns.of(&format!("a/{number}"))));
        }
        assert!(Arc::ptr_eq(&kept, &turns.of("a/kept")));
        assert!(turns.0.lock().len() < 100);
    }
}
