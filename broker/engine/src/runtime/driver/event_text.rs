//! The wording of the core's events, with names in place of ids. Each sentence names this broker,
//! because the logs of several brokers are often read as one.

use weir_core::effects::{ElectionCause, ReplicaEvent, StepDownCause, TransferCause};
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::coordinator::eviction::{Eviction, EvictionCause};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::outages::Outage;
use weir_core::node::Node;

/// Limit of an id that a client has chosen, in characters. Generated member ids fit.
const ID_CHARS_MAX: usize = 200;

/// Describes events as the broker `here` sees them.
#[derive(Clone, Copy)]
pub(super) struct EventText<'a> {
    pub(super) metadata: &'a Metadata,
    pub(super) here: BrokerId,
}

impl<'a> EventText<'a> {
    pub(super) fn of(node: &'a Node) -> Self {
        Self { metadata: node.metadata(), here: node.broker() }
    }

    pub(super) fn broker(self, id: BrokerId) -> String {
        self.metadata
            .broker(id)
            .map_or_else(|| format!("broker {id}"), |broker| broker.name.clone())
    }

    pub(super) fn group(self, id: RaftGroupId) -> String {
        if id == METADATA_GROUP {
            return "metadata".to_owned();
        }
        if let Some((topic, assignment)) =
            self.metadata.topic_of(id).zip(self.metadata.assignment(id))
        {
            return format!("{}/{}", topic.name, assignment.partition);
        }

        match self.metadata.coordinators().position(|coordinator| coordinator == id) {
            Some(number) => format!("coordinator {number}"),
            None => format!("group {id}"),
        }
    }

    /// Names a group, with the part of an event that differs from group to group.
    pub(super) fn group_with_detail(self, id: RaftGroupId, event: &ReplicaEvent) -> String {
        let name = self.group(id);
        match event {
            ReplicaEvent::Elected { term, .. } | ReplicaEvent::SteppedDown { term, .. } => {
                format!("{name} (term {term})")
            }
            ReplicaEvent::Truncated { offset } | ReplicaEvent::CheckpointInstalled { offset }
                if self.metadata.topic_of(id).is_some() =>
            {
                format!("{name} (offset {offset})")
            }
            _ => name,
        }
    }

    /// Describes the part of an event that many groups have in common.
    pub(super) fn sentence(self, event: &ReplicaEvent) -> String {
        let action = match event {
            ReplicaEvent::Elected { previous, cause, .. } => self.election(*previous, *cause),
            ReplicaEvent::SteppedDown { cause, .. } => self.step_down(*cause),
            ReplicaEvent::MembersChanged { voters, learners } => {
                let voters = self.brokers(voters);
                let learners = self.brokers(learners);
                format!("changed the replicas to voters [{voters}] and learners [{learners}]")
            }
            ReplicaEvent::Truncated { .. } => {
                "dropped uncommitted entries that the new leader does not have".to_owned()
            }
            ReplicaEvent::CheckpointInstalled { .. } => {
                "is catching up from the leader's checkpoint".to_owned()
            }
            ReplicaEvent::MemberEvicted(evicted) => eviction(evicted),
        };
        format!("{} {action}", self.broker(self.here))
    }

    /// Describes the new state of another broker.
    pub(super) fn outage(self, broker: BrokerId, outage: Option<Outage>) -> String {
        let state = match outage {
            None => "is available again",
            Some(Outage::StoreDamaged) => "has a damaged store",
            Some(Outage::DiskFull) => "has a full disk",
            Some(Outage::Silent) => "is not responding",
            Some(Outage::Absent) => "is still not responding",
        };
        format!("{} sees that {} {state}", self.broker(self.here), self.broker(broker))
    }

    fn brokers(self, ids: &[BrokerId]) -> String {
        Vec::from_iter(ids.iter().map(|id| self.broker(*id))).join(", ")
    }

    fn other_broker(self, id: Option<BrokerId>) -> String {
        id.map_or_else(|| "another broker".to_owned(), |id| self.broker(id))
    }

    fn election(self, previous: Option<BrokerId>, cause: ElectionCause) -> String {
        let why = match cause {
            ElectionCause::ConnectionLost => "whose connection broke",
            ElectionCause::LeaderSilent => "whose heartbeats stopped",
            ElectionCause::Transfer => "which handed it over",
            ElectionCause::NoLeader => return "took over leadership: there was no leader".into(),
        };
        format!("took over leadership from {}, {why}", self.other_broker(previous))
    }

    fn step_down(self, cause: StepDownCause) -> String {
        let why = match cause {
            StepDownCause::Transfer(to, cause) => return self.transfer(to, cause),
            StepDownCause::QuorumLost => "it cannot reach a majority of the replicas",
            StepDownCause::NewerTerm => "the other replicas held an election",
            StepDownCause::Removed => "its replica was removed",
        };
        format!("lost leadership: {why}")
    }

    fn transfer(self, to: Option<BrokerId>, cause: TransferCause) -> String {
        let why = match cause {
            TransferCause::Requested => "a transfer was requested",
            TransferCause::PreferredLeader => "the preferred leader has caught up",
            TransferCause::Reassigned => "the old leader's replica is being moved or replaced",
            TransferCause::Stopping => "the old leader is stopping",
            TransferCause::DiskFull => "the old leader's disk is nearly full",
            TransferCause::DiskSlow => "the old leader's disk is slow",
            TransferCause::ClockSkew => "the old leader's clock is wrong",
            TransferCause::StoreDamaged => "the old leader's store is damaged",
        };
        format!("handed leadership to {}: {why}", self.other_broker(to))
    }
}

fn eviction(Eviction { group, member_id, client_id, cause }: &Eviction) -> String {
    let why = match cause {
        EvictionCause::SessionTimeout { ms } => {
            format!("it sent no heartbeat within its session timeout of {ms} ms")
        }
        EvictionCause::RebalanceTimeout { ms } => {
            format!("it did not complete a rebalance within {ms} ms (max.poll.interval.ms)")
        }
        EvictionCause::FirstJoinTimeout => "its first rebalance did not end in time".to_owned(),
    };

    let member = String::from_iter(member_id.chars().take(ID_CHARS_MAX));
    let client = String::from_iter(client_id.chars().take(ID_CHARS_MAX));
    format!("removed member {member:?} of client {client:?} from Kafka group {group:?}: {why}")
}
