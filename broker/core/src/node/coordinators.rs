//! Requests and deadlines of the coordinators that this broker leads.

use crate::effects::{Now, Refusal};
use crate::ids::{RaftGroupId, Ticket, TopicId};
use crate::limits::GroupLimits;
use crate::machine::coordinator::requests::GroupRequest;
use crate::node::Node;

/// Ticks between two checks of the retention of offsets.
const RETENTION_TICKS: u64 = 1_200;

impl Node {
    /// Passes a request about the consumer group with a full name to its coordinator `id`.
    pub fn coordinate(&mut self, ticket: Ticket, id: RaftGroupId, name: &str, ask: GroupRequest) {
        if self.meta.refuses_clients()
            && !matches!(ask, GroupRequest::Read | GroupRequest::Describe)
        {
            return self.refuse_as_standby(ticket);
        }

        let now = self.stamped_now();
        let seed = self.seed;
        if let GroupRequest::Beat(beat) = &ask
            && self.meta.feature_level() < beat.group_type().level()
        {
            let level = self.meta.feature_level().number();
            return self.with_group(ticket, id, |_| Err(Refusal::FeatureNotEnabled { level }));
        }
        let replica = self.groups.get(&id).filter(|_| !self.disk.accepts_control());
        if replica.is_some_and(|replica| replica.needs_space_for(name, &ask)) {
            return self.with_group(ticket, id, |_| Err(Refusal::DiskFull));
        }
        self.with_group(ticket, id, |replica| replica.coordinate(ticket, name, ask, now, seed));
    }

    /// Changes the times of consumer groups. Deadlines that have begun remain.
    pub fn set_group_limits(&mut self, limits: GroupLimits) {
        self.limits.groups = limits;
        self.groups.values_mut().for_each(|replica| replica.set_group_limits(limits));
    }

    /// Ends overdue sessions, rebalances and transactions, also in quiescent Raft groups, and
    /// removes offsets.
    pub(super) fn run_coordinators(&mut self) {
        let now = self.stamped_now();
        let meta = &self.meta;
        // Outdated metadata may lack the subscription that has adopted a group.
        let confirmed_ms = self.clocks.confirmed_ms(self.now.log_ms).filter(|_| !self.is_outdated);
        let is_adopted = |group: &str, topic| {
            let readers = meta.subscriptions_of(TopicId(topic));
            let readers = readers.filter_map(|id| meta.subscription_by_id(id));
            let mut adopted = readers.map(|s| Some(s.spec.group.as_ref()?.name(&s.name)));
            adopted.any(|s| s.as_deref() == Some(group))
        };
        // An earlier leader may have known topics that the metadata here lacks yet.
        let is_deleted = |topic| topic <= meta.last_id && meta.topic(TopicId(topic)).is_none();
        let is_removed = |id| id <= meta.last_id && meta.assignment(RaftGroupId(id)).is_none();
        for (shard, id) in (0..).zip(meta.coordinators()) {
            let Some(replica) = self.groups.get_mut(&id).filter(|r| r.is_leader()) else {
                continue;
            };
            replica.run_coordinator(now, self.seed, |coordinator, out| {
                coordinator.tick(now, out);
                coordinator.transactions.tick(now, confirmed_ms.unwrap_or(0), is_removed);
                if (self.ticks + shard).is_multiple_of(RETENTION_TICKS) {
                    coordinator.enforce_retention(confirmed_ms, is_deleted, is_adopted, out);
                }
            });
            if replica.has_work() {
                self.dirty.insert(id);
            }
        }
    }

    pub(super) fn stamped_now(&self) -> Now {
        Now { log_ms: self.clocks.stamp_ms(self.now.log_ms), ..self.now }
    }
}
