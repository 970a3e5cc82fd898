//! The members of the metadata group. Every active broker has a replica, and some of them vote.
//! Pure.

use super::command::{Command, CommandKind, Reassign};
use super::moves::waits_for_the_lost;
use super::outages::Outages;
use super::placement::{in_rack_of, rack_of};
use super::state::{Assignment, METADATA_VOTERS_MAX, MetadataState, Phase};
use crate::ids::{BrokerId, METADATA_GROUP};
use std::collections::BTreeSet;

/// The fewest voters that survive the loss of one, and of any rack if each is in another.
const VOTERS_MIN: usize = 3;

/// Returns the change of the members or of the voters that is due. The `overdue` brokers have been
/// absent for so long that their replicas are replaced.
pub(crate) fn plan(
    meta: &MetadataState,
    outages: &Outages,
    overdue: &BTreeSet<BrokerId>,
) -> Option<Command> {
    let group = meta.assignment(METADATA_GROUP)?;
    let waits_for_absent = group.replicas.iter().any(|r| !r.learner && outages.is_absent(r.broker));
    if !group.is_settled() && !waits_for_the_lost(meta, group) && !waits_for_absent {
        return None;
    }

    // A draining broker needs the metadata as long as it has replicas of partitions.
    let mut members = members_with(meta, group, |draining| holds_partitions(meta, draining.0));
    let mut voters = choose_voters(meta, outages, overdue, group, &members);

    // Such a change would not end, and the drain could no longer be cancelled.
    if 2 * voters.iter().filter(|id| !outages.is_silent(id.0)).count() <= voters.len() {
        members = members_with(meta, group, |draining| {
            !outages.is_silent(draining.0) || holds_partitions(meta, draining.0)
        });
        voters = choose_voters(meta, outages, overdue, group, &members);
    }
    members.sort_by_key(|member| !voters.contains(member));

    let present = group.replicas.iter().map(|replica| (BrokerId(replica.broker), !replica.learner));
    if voters.is_empty() || present.eq(members.iter().map(|id| (*id, voters.contains(id)))) {
        return None;
    }

    let change = Reassign {
        group: METADATA_GROUP.0,
        expected_epoch: group.epoch,
        brokers: members.iter().map(|member| member.0).collect(),
        voters_max: voters.len() as u32,
        ..Default::default()
    };
    Some(CommandKind::Reassign(change).into())
}

/// Returns the present members that stay, followed by the new ones. `is_kept` selects draining ones.
fn members_with(
    meta: &MetadataState,
    group: &Assignment,
    is_kept: impl Fn(BrokerId) -> bool,
) -> Vec<BrokerId> {
    let stays = |id: &BrokerId| match meta.broker(*id).map(|broker| broker.phase()) {
        Some(Phase::Active) => true,
        Some(Phase::Draining) => is_kept(*id),
        _ => false,
    };
    let present = group.replicas.iter().map(|replica| BrokerId(replica.broker)).filter(stays);

    let active = meta.brokers.values().filter(|broker| broker.phase() == Phase::Active);
    let new = active.map(|broker| BrokerId(broker.id)).filter(|id| group.replica_on(*id).is_none());
    present.chain(new).collect()
}

pub(super) fn holds_partitions(meta: &MetadataState, id: u64) -> bool {
    let partitions = meta.groups.values().filter(|a| a.topic != 0);
    partitions.flat_map(|a| a.replicas.iter().chain(&a.leaving)).any(|r| r.broker == id)
}

/// Spreads the voters over the racks, and otherwise changes as few as possible.
fn choose_voters(
    meta: &MetadataState,
    outages: &Outages,
    overdue: &BTreeSet<BrokerId>,
    group: &Assignment,
    members: &[BrokerId],
) -> Vec<BrokerId> {
    let votes = |id: BrokerId| group.replica_on(id).is_some_and(|replica| !replica.learner);
    let has_data = |id: BrokerId| group.replica_on(id).is_some_and(|r| !group.is_joining(&r));

    // An absent broker keeps its vote, unless enough others can vote, and it is overdue or a change
    // may be waiting for it to catch up.
    let is_needed = members.iter().filter(|id| !outages.is_absent(id.0)).count() < VOTERS_MIN;
    let is_awaited = |id: BrokerId| group.is_settled() && (is_needed || !overdue.contains(&id));
    let keeps_vote = |id: BrokerId| votes(id) && (is_awaited(id) || is_needed && has_data(id));
    let is_eligible = |id: &BrokerId| !outages.is_absent(id.0) || keeps_vote(*id);

    let mut voters = Vec::new();
    while voters.len() < METADATA_VOTERS_MAX {
        let others = members.iter().copied().filter(|id| is_eligible(id) && !voters.contains(id));
        let best = others.min_by_key(|id| {
            let would_wait = outages.is_silent(id.0) && !votes(*id);
            (would_wait, in_rack_of(meta, *id, &voters), !votes(*id))
        });
        let Some(best) = best else { break };
        voters.push(best);
    }

    // The others give up their votes only while those that remain all run.
    if let Some((kept, others)) = voters.split_at_checked(VOTERS_MIN)
        && depends_on_one_rack(meta, &voters)
        && kept.iter().all(|id| in_known_rack(meta, *id, kept) == 1)
        && (kept.iter().all(|id| !outages.is_silent(id.0)) || others.iter().all(|id| !votes(*id)))
    {
        voters.truncate(VOTERS_MIN);
    }
    voters
}

/// Returns true if one rack has half of the votes, or more.
fn depends_on_one_rack(meta: &MetadataState, voters: &[BrokerId]) -> bool {
    voters.iter().any(|id| 2 * in_known_rack(meta, *id, voters) >= voters.len())
}

/// As [`in_rack_of`], but 0 for a broker without a rack.
fn in_known_rack(meta: &MetadataState, broker: BrokerId, members: &[BrokerId]) -> usize {
    if rack_of(meta, broker).is_empty() { 0 } else { in_rack_of(meta, broker, members) }
}
