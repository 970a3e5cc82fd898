//! Local transactions. Their messages and outcomes wait here, so that a rollback, or the commit of an
//! empty one, reaches no coordinator.

use crate::errors::{Fault, LIMIT_EXCEEDED, Result};
use crate::outbox::{Feed, Outbox};
use std::collections::HashMap;
use std::sync::Arc;
use weir_engine::error::Class;
use weir_gateway::{AckId, Settlement};
use weir_queues::{QueueClient, Transaction};

/// Limit of the open transactions of a connection: one for each session.
const OPEN_MAX: usize = 2_048;
/// What happens to the received messages of a transaction that does not commit.
const FAILED: Settlement = Settlement::Nack { delay_ms: None };

/// The channel and the handle of a link to the coordinator.
pub(crate) type Controller = (u16, u32);

/// The outcome that one disposition has given.
struct Verdict {
    outbox: Arc<Outbox>,
    taken: Vec<(Arc<Feed>, AckId)>,
    how: Settlement,
}

pub(crate) struct OpenTransaction {
    controller: Controller,
    pub(crate) staged: Transaction,
    verdicts: Vec<Verdict>,
    /// Set once one of its messages was refused. It then cannot commit.
    pub(crate) doomed: Option<Fault>,
}

impl OpenTransaction {
    pub(crate) fn settle(
        &mut self,
        outbox: &Arc<Outbox>,
        taken: Vec<(Arc<Feed>, AckId)>,
        how: Settlement,
    ) {
        if !taken.is_empty() {
            self.verdicts.push(Verdict { outbox: outbox.clone(), taken, how });
        }
    }

    fn roll_back(self) {
        self.verdicts.iter().for_each(|verdict| verdict.outbox.settle(&verdict.taken, &FAILED));
    }

    /// Publishes and acknowledgements take effect together. Other outcomes follow.
    async fn commit(mut self, client: &mut QueueClient) -> Result {
        if let Some(why) = self.doomed.take() {
            self.roll_back();
            return Err(Fault { condition: "amqp:transaction:rollback", ..why });
        }

        let mut links = HashMap::new();
        for Verdict { outbox, taken, how } in &self.verdicts {
            for (feed, id) in taken {
                self.staged.settle(&feed.ledger, &feed.subscription, *id, how);
                let (.., count) =
                    links.entry(Arc::as_ptr(feed).addr()).or_insert((outbox, feed, 0));
                *count += 1;
            }
        }
        for (outbox, feed, count) in links.into_values() {
            // the commit ends their leases, and the leader must not replace them beyond the credit
            if (outbox.release(feed, count) as usize) < count {
                feed.ledger.drain().await;
            }
        }

        let committed = self.staged.commit(client, Some(&FAILED)).await;
        committed.map_err(|error| match error.kind.class() {
            Class::Unavailable | Class::Internal => Fault {
                text: format!("the transaction may or may not have committed: {}", error.message),
                ..error.into()
            },
            _ => Fault { condition: "amqp:transaction:rollback", ..error.into() },
        })
    }
}

/// The open transactions of a connection, by their ids.
#[derive(Default)]
pub(crate) struct Transactions {
    last_id: u64,
    open: HashMap<u64, OpenTransaction>,
}

fn unknown() -> Fault {
    Fault::new("amqp:transaction:unknown-id", "no transaction with this id is open")
}

fn number(id: &[u8]) -> Result<u64> {
    id.try_into().map(u64::from_be_bytes).map_err(|_| unknown())
}

impl Transactions {
    /// Begins a transaction, and returns its id.
    pub(crate) fn declare(&mut self, controller: Controller) -> Result<[u8; 8]> {
        if self.open.len() >= OPEN_MAX {
            return Err(Fault::new(
                LIMIT_EXCEEDED,
                format!("a connection may have {OPEN_MAX} open transactions"),
            ));
        }
        self.last_id += 1;
        let open = OpenTransaction {
            controller,
            staged: Transaction::default(),
            verdicts: Vec::new(),
            doomed: None,
        };
        self.open.insert(self.last_id, open);
        Ok(self.last_id.to_be_bytes())
    }

    pub(crate) fn get(&mut self, id: &[u8]) -> Result<&mut OpenTransaction> {
        self.open.get_mut(&number(id)?).ok_or_else(unknown)
    }

    /// Keeps a transaction from committing, if it is open.
    pub(crate) fn doom(&mut self, id: Option<&[u8]>, why: &Fault) {
        if let Some(open) = id.and_then(|id| self.get(id).ok()) {
            open.doomed.get_or_insert_with(|| why.clone());
        }
    }

    pub(crate) async fn discharge(
        &mut self,
        client: &mut QueueClient,
        id: &[u8],
        fails: bool,
    ) -> Result {
        let open = self.open.remove(&number(id)?).ok_or_else(unknown)?;
        if fails {
            open.roll_back();
            return Ok(());
        }
        open.commit(client).await
    }

    /// Ends the transactions of the links that have ended.
    pub(crate) fn roll_back(&mut self, has_ended: impl Fn(Controller) -> bool) {
        self.open
            .extract_if(|_, open| has_ended(open.controller))
            .for_each(|(_, open)| open.roll_back());
    }
}
