//! What the leader of a partition records for its successor, and learns from its predecessor.

use super::acks::propose;
use super::command::ConsumerCommand;
use super::consumers::CONSUMERS_MAX;
use super::scope::Scope;
use crate::error::{Error, ErrorKind};
use crate::runtime::view::PartitionReader;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::delivery::{Delivery, Grant};
use weir_core::entry::{CursorUpdate, DeliveredMark};

/// Time for which other consumers wait until the active one of the previous leader has attached.
const RETURNS_WITHIN: Duration = Duration::from_secs(3);

/// Keeps the single active or exclusive consumer through a change of leader. The first consumer to
/// attach has that role, so the others attach only after it.
pub(super) struct ActiveConsumer {
    /// hash of its name as the log has it; 0 for none
    recorded: u64,
    /// Whether another consumer has asked for its role. Outside queues, it is recorded only then,
    /// so that a lone consumer causes no write, and its replacement does not wait for it.
    has_rival: bool,
    /// set until it has attached here, or its time is over
    expected_until: Option<Instant>,
    /// attachments of other consumers, in the order of their arrival
    deferred: Vec<ConsumerCommand>,
}

/// The result is stored, so it must be the same in all versions.
fn name_hash(name: &str) -> u64 {
    name.bytes().fold(0, |hash, byte| weir_core::hash::mix(hash ^ u64::from(byte))).max(1)
}

impl ActiveConsumer {
    pub(super) fn new(delivery: &Delivery) -> Self {
        let recorded = delivery.cursor().active_consumer();
        let expected_until = (recorded != 0).then(|| Instant::now() + RETURNS_WITHIN);
        Self { recorded, has_rival: recorded != 0, expected_until, deferred: Vec::new() }
    }

    /// Returns true while the consumers of the previous leader are not all attached.
    pub(super) fn is_expected(&self) -> bool {
        self.expected_until.is_some() || !self.deferred.is_empty()
    }

    /// Returns a command, unless it attaches a consumer that must wait.
    pub(super) fn admit(
        &mut self,
        command: ConsumerCommand,
        delivery: &Delivery,
    ) -> Option<ConsumerCommand> {
        let (name, is_passive) = match &command {
            ConsumerCommand::Attach { name, standing, .. } => (name, standing.is_passive),
            ConsumerCommand::Pull { name, .. } | ConsumerCommand::Probe { name, .. } => {
                (name, false)
            }
            _ => return Some(command),
        };
        self.has_rival |= !is_passive && delivery.active_consumer().is_some_and(|own| own != name);

        if self.expected_until.is_some() {
            if name_hash(name) == self.recorded {
                self.expected_until = None;
            } else if !is_passive && self.deferred.len() < CONSUMERS_MAX {
                self.deferred.push(command);
                return None;
            }
        }
        Some(command)
    }

    /// Returns the attachments that need not wait any longer.
    pub(super) fn take_due(&mut self) -> Vec<ConsumerCommand> {
        self.expected_until.take_if(|until| *until <= Instant::now());
        if self.expected_until.is_some() {
            return Vec::new();
        }

        // A pull that was given up would keep the role for a whole deadline.
        self.deferred.retain(|command| match command {
            ConsumerCommand::Pull { reply, .. } => !reply.is_closed(),
            ConsumerCommand::Probe { probe, .. } => !probe.reply.is_closed(),
            _ => true,
        });
        std::mem::take(&mut self.deferred)
    }

    /// Records a change of the consumer. Returns false if it must not receive messages yet.
    pub(super) async fn record(
        &mut self,
        scope: &Scope,
        delivery: &Delivery,
    ) -> Result<bool, Error> {
        if scope.queue.is_none() && !self.has_rival || self.is_expected() {
            return Ok(true);
        }
        let current = delivery.active_consumer().map_or(0, name_hash);
        if current == self.recorded || !scope.has_safeguards() {
            return Ok(true);
        }

        let update = CursorUpdate { active_consumer: Some(current), ..Default::default() };
        if Box::pin(record(scope, update)).await? {
            self.recorded = current;
        }
        Ok(self.recorded == current)
    }
}

/// Writes a change of the cursor and waits for it. Returns false if that must be repeated.
async fn record(scope: &Scope, update: CursorUpdate) -> Result<bool, Error> {
    match propose(scope, update).await {
        Ok(()) => Ok(true),
        Err(error) if error.kind == ErrorKind::Overloaded => Ok(false),
        Err(error) => Err(error),
    }
}

/// As [`Delivery::grants`]. A queue leases messages only while its mark is open, and notes them in
/// the same step, so that no delivery follows a closed mark.
pub(super) async fn grants(
    scope: &Scope,
    delivery: &mut Delivery,
    max: usize,
    partition: &PartitionReader,
) -> Result<Vec<Grant>, Error> {
    if scope.queue.is_none() {
        return Ok(delivery.grants(scope.now_ms(), max));
    }

    let is_open = partition.tail.deliveries().is_open;
    let must_open = !is_open && scope.has_safeguards() && delivery.has_room();
    let opens = must_open && {
        let delivered = Some(DeliveredMark { term: scope.term, offsets: Vec::new() });
        Box::pin(record(scope, CursorUpdate { delivered, ..Default::default() })).await?
    };

    let mut deliveries = partition.tail.deliveries();
    if !deliveries.belongs_to(scope.subscription.0, scope.term) {
        return Ok(Vec::new()); // the next tick ends this dispatcher
    }
    deliveries.is_open |= opens;
    // the metadata here can lack the level at which an earlier leader has written a mark
    if !deliveries.is_open && (scope.has_safeguards() || delivery.cursor().delivered().is_some()) {
        return Ok(Vec::new());
    }

    let grants = delivery.grants(scope.now_ms(), max);
    if !grants.is_empty() {
        deliveries.forget_before(partition.tail.start_offset());
        deliveries.add(grants.iter().map(|grant| grant.offset));
    }
    Ok(grants)
}
