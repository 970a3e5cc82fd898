//! Describes the moves and the brokers for administrators.

use super::planner::Planner;
use super::situation::Situation;
use super::status::{BalanceStatus, BrokerUsage, MoveObstacle, MoveStatus};
use crate::ids::{BrokerId, RaftGroupId};

pub(crate) fn status(planner: &Planner, situation: &Situation<'_>) -> BalanceStatus {
    let reports = &planner.usage.brokers;
    let brokers = reports.iter().map(|(id, report)| BrokerUsage {
        broker: *id,
        capacity_bytes: report.capacity_bytes,
        used_bytes: report.used_bytes,
        replica_bytes: report.replica_bytes,
        load: if situation.runs(id.0) { report.load } else { 0 },
    });

    let mut moves = begun(planner, situation);
    moves.extend(planner.waiting.iter().cloned());
    moves.extend(queued(planner, situation));

    let remaining_bytes = moves.iter().map(|m| m.remaining_bytes).fold(0, u64::saturating_add);
    let running = reports.iter().filter(|(id, _)| situation.runs(id.0));
    let rate = running.map(|(_, report)| report.copy_rate).fold(0, u64::saturating_add);
    let is_copying = moves.iter().any(|m| m.obstacle.is_none() && m.remaining_bytes > 0);
    let remaining_ms = remaining_bytes.saturating_mul(1_000).checked_div(rate);
    BalanceStatus {
        state: situation.state(&planner.usage),
        brokers: brokers.collect(),
        moves,
        unmet: planner.unmet.clone(),
        remaining_bytes,
        remaining_ms: remaining_ms.filter(|_| is_copying),
    }
}

fn begun(planner: &Planner, situation: &Situation<'_>) -> Vec<MoveStatus> {
    let describe = |id: u64| {
        let group = situation.meta.groups.get(&id).filter(|group| !group.is_settled())?;
        let archive = planner.usage.awaits_archive(id).then_some(MoveObstacle::ArchiveUnread);
        Some(MoveStatus {
            group: RaftGroupId(id),
            from: group.sources().map(|replica| BrokerId(replica.broker)).collect(),
            to: group.joining().collect(),
            leader: BrokerId(group.replicas.first()?.broker),
            reason: group.move_reason(),
            total_bytes: planner.usage.bytes(id) * group.joining().count() as u64,
            remaining_bytes: planner.usage.remaining_bytes(id, group),
            obstacle: situation.obstacle(id, group).or(archive),
        })
    };
    planner.open_groups(situation.meta).into_iter().filter_map(describe).collect()
}

fn queued(planner: &Planner, situation: &Situation<'_>) -> impl Iterator<Item = MoveStatus> {
    planner.queue.iter().filter_map(|planned| {
        let group = situation.meta.groups.get(&planned.group)?;
        let to = group.without_replica(&planned.members);
        let bytes = planner.usage.bytes(planned.group) * to.len() as u64;
        Some(MoveStatus {
            group: RaftGroupId(planned.group),
            from: group.brokers().filter(|id| !planned.members.contains(id)).collect(),
            to,
            leader: planned.members[0],
            reason: planned.reason,
            total_bytes: bytes,
            remaining_bytes: bytes,
            obstacle: Some(MoveObstacle::Queued),
        })
    })
}
