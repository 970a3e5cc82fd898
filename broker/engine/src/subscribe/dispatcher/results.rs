//! Publishes the results of messages, and then acknowledges the messages.

use super::acks::{AckWriter, Confirm};
use super::command::{AckOutcome, ToPublish};
use super::scope::Scope;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::memory::Reservation;
use crate::publish::forward::{self, Limit, Pending, Published};
use crate::quota::{Charge, Usage};
use crate::runtime::tasks::next_ended;
use crate::subscribe::dead_letter;
use std::collections::BTreeSet;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use weir_core::delivery::{Delivery, DeliveryStatus, WAIT_MS_MAX};
use weir_core::machine::channel::Source;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::machine::partition::origins::Origin;
use weir_records::Compression;
use weir_security::Session;

/// Outcome of publishing a result, and the caller to answer once the message is acknowledged.
pub(super) struct ResultPublished {
    offset: u64,
    published: Result<Option<Published>, Error>,
    reply: oneshot::Sender<Result<AckOutcome, Error>>,
}

/// Results that are being published.
#[derive(Default)]
pub(super) struct Results {
    publishing: JoinSet<ResultPublished>,
    /// offsets of their messages
    offsets: BTreeSet<u64>,
}

/// Waits for the quotas of a result for the topic `to`, and then reserves its memory.
async fn admit_result(
    engine: &Engine,
    session: &Session,
    to: &str,
    bytes: usize,
) -> Result<Reservation, Error> {
    engine.quotas.admit(Charge::call(session, Usage::Publish(bytes, Some(to)))).await?;
    Ok(engine.budget.publishes.take(bytes).await)
}

impl Results {
    pub(super) fn is_pending(&self, offset: u64) -> bool {
        self.offsets.contains(&offset)
    }

    pub(super) fn has_pending_in(&self, range: OffsetRange) -> bool {
        self.offsets.range(range.start..range.end.max(range.start)).next().is_some()
    }

    pub(super) fn start(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        session: Session,
        offset: u64,
        what: ToPublish,
        mut reply: oneshot::Sender<Result<AckOutcome, Error>>,
    ) {
        match delivery.status(offset) {
            DeliveryStatus::Acked => return drop(reply.send(Ok(AckOutcome::Already))),
            DeliveryStatus::Other
                if matches!(what, ToPublish::Redrive) && !delivery.is_reserved(offset) => {}
            DeliveryStatus::Other => {
                let text = "the message is not outstanding at this leader; it will be redelivered";
                return drop(reply.send(Err(Error::new(ErrorKind::NotDelivered, text))));
            }
            DeliveryStatus::Delivered => {}
        }
        if !self.offsets.insert(offset) {
            let text = "a result of the message is already being published";
            return drop(reply.send(Err(Error::new(ErrorKind::UnderWay, text))));
        }
        // the lease lasts until the result is published, however long it must wait
        delivery.extend(OffsetRange::one(offset), WAIT_MS_MAX, scope.now_ms());
        let seeks = delivery.cursor().seeks();
        let (subscription, group) = (scope.subscription.0, scope.group.0);
        let source = Source { subscription, group, seeks, is_result: true };
        let origin = Origin { source, offset };
        let engine = scope.engine.clone();
        self.publishing.spawn(async move {
            let bytes = what.batch_bytes();
            let published = match what {
                ToPublish::Result { to, records } => tokio::select! {
                    reserved = admit_result(&engine, &session, &to, bytes) => match reserved {
                        Ok(_budget) => {
                            let codec = Compression::None;
                            let (pending, limit) = (Pending::Origin, Limit::Topic);
                            forward::publish(&engine, &to, records, codec, origin, pending, limit)
                                .await
                        }
                        Err(throttled) => Err(throttled),
                    },
                    () = reply.closed() => Err(Error::stopping()), // its caller has left
                },
                ToPublish::GiveBack | ToPublish::Redrive => {
                    dead_letter::give_back(&engine, &session, origin).await
                }
            };
            ResultPublished { offset, published, reply }
        });
    }

    /// Waits for the next published or refused result; pending if there is none.
    pub(super) async fn next(&mut self) -> ResultPublished {
        next_ended(&mut self.publishing, "publishing a result").await
    }

    /// Acknowledges a message whose result is published.
    pub(super) fn ended(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        done: ResultPublished,
    ) {
        let ResultPublished { offset, published, reply } = done;
        self.offsets.remove(&offset);
        match published {
            Ok(at) => {
                acks.ack(scope, delivery, &[OffsetRange::one(offset)]);
                // if the lease expired in the meantime after the last allowed attempt, the message
                // must not become a dead letter; a redriven one may not have been delivered at all
                acks.extend(delivery.discard(&[offset]));
                let outcome = at.map_or(AckOutcome::Already, AckOutcome::Published);
                acks.confirm(Confirm::Result(outcome, reply));
                acks.write(scope, delivery);
            }
            Err(failure) => {
                // The position of a redrive declares no deadline. A letter that cannot return stays
                // leased until the redrive ends, or its redelivery would revoke all later leases.
                let deadline_ms = match scope.spec.ack_deadline_ms {
                    0 => WAIT_MS_MAX,
                    ms => ms,
                };
                delivery.extend(OffsetRange::one(offset), deadline_ms, scope.now_ms());
                drop(reply.send(Err(failure)));
            }
        }
    }
}
