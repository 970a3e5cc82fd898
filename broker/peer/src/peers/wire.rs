//! Messages between brokers in their wire form.

use super::*;
use prost::Message as _;
use weir_core::balance::report::ReportMessage;
use weir_core::effects::{CleanedReplica, PacedPulse};
use weir_core::machine::channel::ChannelMessage;
use weir_core::repair::message::RepairMessage;

pub(super) fn pulse_to_wire(pulse: Pulse) -> v1::BrokerPulse {
    let Pulse { incarnation, log_ms, sync_ms, slow, is_damaged } = pulse;
    v1::BrokerPulse { incarnation: incarnation.0, log_ms, sync_ms, slow, is_damaged }
}

pub(super) fn pulse_from_wire(pulse: v1::BrokerPulse) -> Pulse {
    let v1::BrokerPulse { incarnation, log_ms, sync_ms, slow, is_damaged } = pulse;
    Pulse { incarnation: Incarnation(incarnation), log_ms, sync_ms, slow, is_damaged }
}

fn paced_from_wire(paced: v1::PacedPulse) -> Option<PacedPulse> {
    let v1::PacedPulse { pulse, leaders_hash, is_disk_full, pause_ticks, wants_reply } = paced;
    let pulse = pulse_from_wire(pulse?);
    Some(PacedPulse { pulse, leaders_hash, is_disk_full, pause_ticks, wants_reply })
}

pub(super) fn direct_to_wire(message: PeerMessage) -> v1::PeerFrame {
    let mut frame = v1::PeerFrame::default();
    match message {
        PeerMessage::IncarnationQuery(IncarnationQuery { incarnation, nonce }) => {
            frame.incarnation_query =
                Some(v1::IncarnationQuery { incarnation: incarnation.0, nonce });
        }
        PeerMessage::IncarnationAnswer(a) => {
            frame.incarnation_answer = Some(v1::IncarnationAnswer {
                nonce: a.nonce,
                newest: a.newest.0,
                takes_part: a.takes_part,
                version: a.version,
                members: a.members.iter().map(|b| b.0).collect(),
                witnesses: a.witnesses.iter().map(|b| b.0).collect(),
                rebuild: a.rebuild,
                rolled_back: a.rolled_back.iter().map(|b| b.0).collect(),
                log_ms: a.log_ms,
            });
        }
        PeerMessage::PacedPulse(paced) => {
            let PacedPulse { pulse, leaders_hash, is_disk_full, pause_ticks, wants_reply } = paced;
            let pulse = Some(pulse_to_wire(pulse));
            frame.paced_pulse = Some(v1::PacedPulse {
                pulse,
                leaders_hash,
                is_disk_full,
                pause_ticks,
                wants_reply,
            });
        }
        PeerMessage::Cleaned(list) => {
            let report = |CleanedReplica { group, replica, offset }| v1::CleanedReplica {
                group: group.0,
                replica: replica.0,
                offset,
            };
            frame.cleaned = list.into_iter().map(report).collect();
        }
        PeerMessage::Channel(message) => frame.channels.push(message.encode_to_vec().into()),
        PeerMessage::Repair(message) => frame.repairs.push(message.encode_to_vec().into()),
        PeerMessage::Report(message) => frame.reports.push(message.encode_to_vec().into()),
        PeerMessage::LeaderQuery => frame.leader_query = true,
        PeerMessage::LeaderList(list) => {
            let leaders = list.iter().map(leader_to_wire).collect();
            frame.leader_list = Some(v1::LeaderList { leaders });
        }
        // all other kinds are sent to all brokers or by group
        _ => {}
    }
    frame
}

pub(super) fn query_from_wire(query: v1::IncarnationQuery) -> IncarnationQuery {
    IncarnationQuery { incarnation: Incarnation(query.incarnation), nonce: query.nonce }
}

pub(super) fn answer_from_wire(a: v1::IncarnationAnswer) -> IncarnationAnswer {
    let brokers = |list: Vec<u64>| list.into_iter().map(BrokerId).collect();
    IncarnationAnswer {
        nonce: a.nonce,
        newest: Incarnation(a.newest),
        takes_part: a.takes_part,
        version: a.version,
        members: brokers(a.members),
        witnesses: brokers(a.witnesses),
        rebuild: a.rebuild,
        rolled_back: brokers(a.rolled_back),
        log_ms: a.log_ms,
    }
}

pub(super) fn leader_to_wire(announcement: &LeaderAnnouncement) -> v1::LeaderAnnouncement {
    let LeaderAnnouncement { group, term, settled_epoch, is_blocked, has_ended } = *announcement;
    v1::LeaderAnnouncement { group: group.0, term, settled_epoch, is_blocked, has_ended }
}

fn leader_from_wire(announcement: &v1::LeaderAnnouncement) -> LeaderAnnouncement {
    let v1::LeaderAnnouncement { group, term, settled_epoch, is_blocked, has_ended } =
        *announcement;
    LeaderAnnouncement { group: RaftGroupId(group), term, settled_epoch, is_blocked, has_ended }
}

pub(super) fn damaged_to_wire(damaged: &DamagedReplica) -> v1::DamagedReplica {
    let DamagedReplica { group, replica } = *damaged;
    v1::DamagedReplica { group: group.0, replica: replica.0 }
}

/// Converts a frame to messages for the core.
pub(super) fn from_frame(frame: v1::PeerFrame) -> Vec<PeerMessage> {
    let disk = match frame.disk() {
        v1::DiskState::Unspecified => None,
        state => Some(PeerMessage::DiskFull(state == v1::DiskState::Full)),
    };
    let mut out = vec![PeerMessage::Alive];
    // the query comes first: once the sender takes part, it reports a newer incarnation
    out.extend(frame.incarnation_query.map(|q| PeerMessage::IncarnationQuery(query_from_wire(q))));
    out.extend(frame.pulse.map(|p| PeerMessage::Pulse(pulse_from_wire(p))));
    if let Some(mut paced) = frame.paced_pulse.and_then(paced_from_wire) {
        // in a combined frame, the hash may be from before or after these
        paced.leaders_hash.take_if(|_| !frame.leaders.is_empty() || frame.leader_list.is_some());
        out.push(PeerMessage::PacedPulse(paced));
    }
    out.extend(
        frame.incarnation_answer.map(|a| PeerMessage::IncarnationAnswer(answer_from_wire(a))),
    );
    out.extend(frame.raft.into_iter().filter_map(from_wire).map(PeerMessage::Raft));
    if !frame.asleep.is_empty() {
        let asleep =
            |a: &v1::Asleep| Asleep { group: RaftGroupId(a.group), term: a.term, index: a.index };
        out.push(PeerMessage::Asleep(frame.asleep.iter().map(asleep).collect()));
    }
    // a combined frame may have changes from after its list, and earlier ones do no harm
    if let Some(list) = frame.leader_list {
        out.push(PeerMessage::LeaderList(list.leaders.iter().map(leader_from_wire).collect()));
    }
    if !frame.leaders.is_empty() {
        out.push(PeerMessage::Leaders(frame.leaders.iter().map(leader_from_wire).collect()));
    }
    out.extend(frame.leaders_hash.map(PeerMessage::LeadersHash));
    out.extend(frame.leader_query.then_some(PeerMessage::LeaderQuery));
    if !frame.damaged.is_empty() {
        let replica = |d: &v1::DamagedReplica| DamagedReplica {
            group: RaftGroupId(d.group),
            replica: ReplicaId(d.replica),
        };
        out.push(PeerMessage::DamagedReplicas(frame.damaged.iter().map(replica).collect()));
    }
    if !frame.cleaned.is_empty() {
        let report = |v1::CleanedReplica { group, replica, offset }| CleanedReplica {
            group: RaftGroupId(group),
            replica: ReplicaId(replica),
            offset,
        };
        out.push(PeerMessage::Cleaned(frame.cleaned.into_iter().map(report).collect()));
    }
    let channels =
        frame.channels.into_iter().filter_map(|bytes| ChannelMessage::decode(bytes).ok());
    out.extend(channels.map(PeerMessage::Channel));
    let repairs = frame.repairs.into_iter().filter_map(|bytes| RepairMessage::decode(bytes).ok());
    out.extend(repairs.map(PeerMessage::Repair));
    let reports = frame.reports.into_iter().filter_map(|bytes| ReportMessage::decode(bytes).ok());
    out.extend(reports.map(PeerMessage::Report));
    out.extend(disk);
    out
}

pub(super) fn to_wire(envelope: Envelope) -> v1::RaftMessage {
    let Envelope { group, message: mut m } = envelope;
    let entry = |e: Entry| v1::RaftEntry {
        kind: e.entry_type as u32,
        term: e.term,
        index: e.index,
        context: e.context,
        data: e.data,
    };
    v1::RaftMessage {
        group: group.0,
        kind: m.msg_type as u32,
        to: m.to,
        from: m.from,
        term: m.term,
        log_term: m.log_term,
        index: m.index,
        commit: m.commit,
        commit_term: m.commit_term,
        checkpoint: m.get_snapshot().data.clone(),
        request_snapshot: m.request_snapshot,
        reject: m.reject,
        reject_hint: m.reject_hint,
        context: m.context.clone(),
        priority: m.priority,
        entries: m.take_entries().into_iter().map(entry).collect(),
    }
}

pub(super) fn from_wire(wire: v1::RaftMessage) -> Option<Envelope> {
    let mut m = Message {
        msg_type: message_type(wire.kind)?,
        to: wire.to,
        from: wire.from,
        term: wire.term,
        log_term: wire.log_term,
        index: wire.index,
        commit: wire.commit,
        commit_term: wire.commit_term,
        request_snapshot: wire.request_snapshot,
        reject: wire.reject,
        reject_hint: wire.reject_hint,
        context: wire.context,
        priority: wire.priority,
        ..Default::default()
    };
    if m.msg_type == MessageType::MsgSnapshot {
        let checkpoint: weir_core::storage::Checkpoint =
            prost::Message::decode(wire.checkpoint).ok()?;
        m.set_snapshot(weir_core::replica::log::to_snapshot(&checkpoint));
    }
    let mut entries = Vec::with_capacity(wire.entries.len());
    for e in wire.entries {
        let entry_type = match e.kind {
            0 => EntryType::EntryNormal,
            2 => EntryType::EntryConfChangeV2,
            _ => return None,
        };
        entries.push(Entry {
            entry_type,
            term: e.term,
            index: e.index,
            context: e.context,
            data: e.data,
            ..Default::default()
        });
    }
    m.set_entries(entries.into());
    Some(Envelope { group: RaftGroupId(wire.group), message: m })
}

/// Accepts only types that replicas send to each other; local types from a peer would be forged.
pub(super) fn message_type(kind: u32) -> Option<MessageType> {
    const FROM_PEERS: [MessageType; 11] = [
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgSnapshot,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgTimeoutNow,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgTransferLeader,
    ];
    FROM_PEERS.into_iter().find(|t| *t as u32 == kind)
}
