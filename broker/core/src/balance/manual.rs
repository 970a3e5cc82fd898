//! The checks of a move that an administrator asks for, or cancels.

use super::planner::Planner;
use super::situation::{FILL_MAX, Room, Situation};
use super::status::{ManualMove, MoveReason, MoveRefusal};
use crate::ids::{BrokerId, RaftGroupId};
use crate::machine::metadata::command::Command;
use crate::machine::metadata::moves::replaced;
use crate::machine::metadata::outages::Outage;
use crate::machine::metadata::placement::{REPLICAS_MAX, in_rack_of, keeps_spread, rack_of};
use crate::machine::metadata::state::Assignment;

/// Returns the command that begins or cancels the move.
pub(crate) fn check(
    planner: &Planner,
    situation: &Situation<'_>,
    id: RaftGroupId,
    wanted: ManualMove,
) -> Result<Command, MoveRefusal> {
    let meta = situation.meta;
    let group = meta.assignment(id).filter(|g| g.is_stored()).ok_or(MoveRefusal::NotMovable)?;
    if !situation.uses_reports() {
        return Err(MoveRefusal::NotEnabled);
    }

    let mut members = Vec::from_iter(group.brokers());
    let reason = match wanted {
        ManualMove::Replica { from, to } => {
            check_brokers(situation, group, from, to)?;
            check_spread(situation, &members, from, to)?;
            check_room(planner, situation, id, to)?;
            members = replaced(&members, from, to);
            MoveReason::Manual
        }
        ManualMove::Leader { to } => {
            check_brokers(situation, group, to, to)?;
            members.sort_by_key(|member| *member != to);
            MoveReason::Manual
        }
        ManualMove::Cancel => {
            check_cancellation(situation, group)?;
            members = group.former_brokers();
            MoveReason::Cancelled
        }
    };
    Ok(situation.reassign(id.0, &members, reason, situation.limits.manual_rest_ms))
}

fn check_cancellation(situation: &Situation<'_>, group: &Assignment) -> Result<(), MoveRefusal> {
    if group.joining().next().is_none() {
        return Err(MoveRefusal::NotMoving);
    }
    // Only these moves can put a successor on a source's broker, which then deletes the source.
    if group.move_reason().is_required() {
        return Err(MoveRefusal::Required);
    }

    for source in group.sources().map(|source| BrokerId(source.broker)) {
        if let Some(problem) = problem(situation, source) {
            return Err(MoveRefusal::UnfitSource { broker: name(situation, source), problem });
        }
    }
    Ok(())
}

/// Checks that a move can begin: `holder` has a replica, and `to` can take over.
fn check_brokers(
    situation: &Situation<'_>,
    group: &Assignment,
    holder: BrokerId,
    to: BrokerId,
) -> Result<(), MoveRefusal> {
    if group.cancellation_id().is_some() {
        return Err(MoveRefusal::Cancelling);
    }
    if !group.is_settled() {
        return Err(MoveRefusal::AlreadyMoving);
    }
    if !situation.has_majority(group) {
        return Err(MoveRefusal::NoMajority);
    }
    if group.replica_on(holder).is_none() {
        return Err(MoveRefusal::NoReplica { broker: name(situation, holder) });
    }
    if let Some(problem) = problem(situation, to) {
        return Err(MoveRefusal::UnfitTarget { broker: name(situation, to), problem });
    }
    Ok(())
}

fn check_spread(
    situation: &Situation<'_>,
    members: &[BrokerId],
    from: BrokerId,
    to: BrokerId,
) -> Result<(), MoveRefusal> {
    let meta = situation.meta;
    if members.contains(&to) {
        return Err(MoveRefusal::HasReplica { broker: name(situation, to) });
    }
    if !keeps_spread(members, from, to, |broker| rack_of(meta, broker)) {
        let replicas = in_rack_of(meta, to, members) + 1;
        return Err(MoveRefusal::BreaksSpread { zone: rack_of(meta, to).into(), replicas });
    }
    Ok(())
}

fn check_room(
    planner: &Planner,
    situation: &Situation<'_>,
    id: RaftGroupId,
    to: BrokerId,
) -> Result<(), MoveRefusal> {
    let broker = name(situation, to);
    if situation.meta.candidates().iter().any(|b| b.id == to && b.replicas >= REPLICAS_MAX) {
        return Err(MoveRefusal::UnfitTarget { broker, problem: "has too many replicas" });
    }
    if situation.lacks_reports(&planner.usage) {
        return Err(MoveRefusal::AwaitingReports);
    }

    let room = Room::new(situation, &planner.usage, &planner.open_groups(situation.meta));
    let bytes = planner.usage.bytes(id.0);
    let is_small = situation.weight(&planner.usage, id.0).is_small(situation.limits);
    let fill = room.disk(to).fill_with(bytes as f64);
    if !is_small && fill > FILL_MAX {
        return Err(MoveRefusal::FillsDisk { broker, percent: (100.0 * fill).ceil() as u32 });
    }
    Ok(())
}

fn problem(situation: &Situation<'_>, broker: BrokerId) -> Option<&'static str> {
    if !situation.is_active(broker) {
        return Some("is not active");
    }
    Some(match situation.outages.0.get(&broker)? {
        Outage::StoreDamaged => "has a damaged store",
        Outage::DiskFull => "has a full disk",
        Outage::Silent | Outage::Absent => "does not answer",
    })
}

fn name(situation: &Situation<'_>, id: BrokerId) -> String {
    situation.meta.broker(id).map_or_else(|| id.to_string(), |broker| broker.name.clone())
}
