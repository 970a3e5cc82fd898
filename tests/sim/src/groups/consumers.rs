//! Members of the consumer protocol (KIP-848), which revoke slowly, leave, hang and restart while
//! their topic grows, and the properties that the answers of their coordinator must have.

use super::{GROUP, shares};
use crate::state::{Asked, Client, Consumers, MemberState, SHARED, Sent};
use crate::{Faults, World};
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::coordinator::records::{
    Assignor, GroupType, Offset, TopicPartition, TopicSize,
};
use weir_core::machine::coordinator::requests::*;
use weir_core::machine::metadata::state::MemberTiming;

/// Time after which the topic has one more partition, until it has [`SHARED`].
const GROWTH_MS: u64 = 3_000;

impl World {
    /// As [`Self::with_consumer_group`], for members of the consumer protocol.
    pub fn with_consumer_protocol(seed: u64, brokers: u64) -> Self {
        Self::with_group(seed, brokers, GroupType::Consumer)
    }

    pub(super) fn next_beat(
        &mut self,
        at: usize,
        to: BrokerId,
        faults: Faults,
    ) -> Option<GroupRequest> {
        let is_share = self.members().group_type == GroupType::Share;
        let timing = shares::checked_config(self.node(to)?.metadata()).share;
        let (roll, shift, now) = (self.dice.roll(100), self.dice.roll(12), self.now);
        // The broker's metadata may be outdated.
        let metadata = now.saturating_sub(100 * shift) / GROWTH_MS;
        let Consumers { clients, last_offset, topic, .. } = self.members();
        let Client { caller, member, due_ms, serial, .. } = &mut clients[at];
        let is_faulty = !matches!(faults, Faults::None);
        if caller.member_id.is_empty() || is_faulty && roll == 0 {
            let instance_id = (at == 0 && !is_share).then(|| "static".to_owned());
            *caller =
                Caller { member_id: format!("{at}-{serial}"), instance_id, ..Default::default() };
            *member = MemberState::default(); // it restarts
        }
        match roll {
            1 if is_faulty => {
                *due_ms = now + 150 * shift; // it hangs
                return None;
            }
            2..=3 if is_faulty => {
                let caller = Caller { generation: 1 - roll as i32, ..std::mem::take(caller) };
                let beat = ConsumerBeat { is_share, caller, ..Default::default() };
                return Some(GroupRequest::Beat(Box::new(beat)));
            }
            4..=24 => member.owned.clone_from(&member.assigned),
            25..=29 => return Some(GroupRequest::Read),
            60.. if !is_share && !member.owned.is_empty() => {
                *last_offset += 1;
                let TopicPartition { topic, index } =
                    member.owned[shift as usize % member.owned.len()];
                let offset =
                    Offset { topic, partition: index, offset: *last_offset, ..Default::default() };
                return Some(GroupRequest::Commit(caller.clone(), vec![offset]));
            }
            _ => {}
        }
        let reported = member.reported.take();
        member.reporting.clone_from(&member.owned);
        let partitions = (2 + metadata).min(SHARED as u64) as u32;
        Some(GroupRequest::Beat(Box::new(ConsumerBeat {
            is_share,
            timing,
            caller: caller.clone(),
            rebalance_ms: reported.is_none().then_some(2_000),
            assignor: (at == 1 && !is_share).then_some(Assignor::Range),
            owned: Some(member.owned.clone())
                .filter(|owned| !is_share && reported.as_ref() != Some(owned)),
            versions: Versions { metadata, grants: 0 },
            topics: Some(vec![TopicSize { id: *topic, partitions }]),
            ..Default::default()
        })))
    }

    /// Asks a leader that does not know its successor yet for the assignment of a member. The
    /// heartbeat changes nothing there, so only the proof of leadership prevents an answer.
    pub(super) fn beat_at_replaced_leader(&mut self, id: RaftGroupId, to: BrokerId) {
        let state = self.group_at(to, id).and_then(|replica| replica.machine().coordinator());
        let Some(group) = state.and_then(|state| state.group(GROUP)).cloned() else { return };
        for member in &group.membership.members {
            let state = member.consumer.as_deref().expect("it has the consumer protocol");
            if state.epoch != group.membership.generation || state.held.len() < state.target.len() {
                continue;
            }
            let (member_id, generation) = (member.id.clone(), state.epoch);
            let beat = ConsumerBeat {
                is_share: group.membership.is_share(),
                timing: MemberTiming { session_ms: Some(member.session_ms), heartbeat_ms: None },
                caller: Caller { member_id, generation, ..Default::default() },
                owned: Some(Vec::new()),
                topics: Some(state.topics.clone()),
                ..Default::default()
            };
            let sent = Sent { serial: u64::MAX, ..Default::default() };
            let ticket = self.ticket(to, Asked::Group(sent));
            let Some(node) = self.owner(to, id) else { return };
            node.coordinate(ticket, id, GROUP, GroupRequest::Beat(Box::new(beat)));
        }
        self.pump(to);
    }
}

impl Consumers {
    /// Checks an answer against what clients had received before its request was sent.
    pub(super) fn check_beaten(&mut self, sent: &Sent, answer: &GroupAnswer) {
        if let (GroupAnswer::Done, Some((partition, _))) = (answer, sent.commit) {
            let holder = sent.holders[partition].1;
            assert_eq!(holder, sent.client, "an earlier owner commits: {sent:?}");
        }
        let GroupAnswer::Beaten(Beaten { epoch, assignment: Some(assignment), .. }) = answer else {
            return;
        };
        assert_ne!(sent.serial, u64::MAX, "a replaced leader assigns {assignment:?}");
        assert!(*epoch >= sent.generation, "epoch {epoch} follows {}", sent.generation);
        if self.group_type == GroupType::Share {
            return self.check_share(sent, *epoch, assignment);
        }

        for partition in assignment {
            let key = (*epoch, partition.index as u8);
            let owner = *self.owners.entry(key).or_insert(sent.client);
            assert_eq!(owner, sent.client, "owners of (epoch, partition) {key:?}");
            let (newest, holder) = sent.holders[partition.index as usize];
            assert!(holder == sent.client || *epoch > newest, "{key:?} is outdated: {sent:?}");
            let known = &mut self.holders[partition.index as usize];
            *known = (*epoch, sent.client).max(*known);
        }
    }
}

impl Client {
    /// Reacts to an answer. New partitions are read at once, and others are revoked later.
    pub(super) fn on_beaten(&mut self, outcome: GroupOutcome) {
        let Self { caller, member, .. } = self;
        match outcome {
            Ok(GroupAnswer::Beaten(Beaten { epoch, assignment, .. })) if epoch > 0 => {
                (caller.generation, member.reported) = (epoch, Some(member.reporting.clone()));
                member.assigned = assignment.unwrap_or_else(|| member.assigned.clone());
                member.owned.extend(&member.assigned);
                member.owned.sort_unstable();
                member.owned.dedup();
            }
            Err(GroupError::UnknownMember | GroupError::FencedEpoch) => {
                (caller.generation, *member) = Default::default();
            }
            Err(GroupError::FencedInstance) => caller.member_id.clear(),
            Ok(_)
            | Err(GroupError::Starting | GroupError::StaleEpoch)
            | Err(GroupError::UnreleasedInstance) => {}
            Err(other) => panic!("{caller:?} was refused: {other}"),
        }
    }
}
