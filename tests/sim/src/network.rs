//! The simulated network. Each pair of brokers has a stream in each direction.

use crate::World;
use weir_core::effects::{Envelope, PeerMessage};
use weir_core::eraftpb::MessageType;
use weir_core::ids::{BrokerId, METADATA_GROUP};

impl World {
    /// Loses a broker's messages of the metadata group for `ms`, or until [`World::heal`]. Its
    /// metadata falls behind while its partitions work, as during the transfer of a large state.
    pub fn isolate_metadata(&mut self, at: BrokerId, ms: u64) {
        self.count("isolated replica of the metadata");
        self.weather.without_metadata = Some((at, self.now.saturating_add(ms)));
    }

    /// Sends a frame to all other brokers.
    pub(crate) fn send_to_others(&mut self, from: BrokerId, messages: &[PeerMessage]) {
        let others: Vec<BrokerId> = self.hosts.keys().copied().filter(|b| *b != from).collect();
        others.into_iter().for_each(|to| self.post(from, to, messages.to_vec()));
    }

    /// Sends a frame, unless the network loses it.
    pub(crate) fn post(&mut self, from: BrokerId, to: BrokerId, messages: Vec<PeerMessage>) {
        if self.cut.contains(&(from, to)) || self.dice.chance(self.weather.loss_percent) {
            return;
        }
        if self.weather.no_acks_of == Some(from) && messages.iter().any(is_acknowledgement) {
            return;
        }
        if let Some((isolated, until)) = self.weather.without_metadata
            && self.now < until
            && [from, to].contains(&isolated)
            && matches!(&messages[..], [PeerMessage::Raft(e)] if e.group == METADATA_GROUP)
        {
            return;
        }
        let rough = self.weather.loss_percent > 0;
        let copies = if rough && self.dice.chance(5) { 2 } else { 1 };
        for _ in 0..copies {
            self.sent += 1;
            let spread = if rough { 200 } else { 4 };
            let mut due = self.now + 1 + self.dice.roll(spread);
            if !rough {
                // A stream keeps its order. After a loss, messages arrive over another stream.
                let last = self.last_due.entry((from, to)).or_default();
                due = due.max(*last);
                *last = due;
            }
            self.wire.insert((due, self.sent), (to, from, messages.clone()));
        }
    }

    /// Delivers the frames that are due.
    pub(crate) fn deliver(&mut self) {
        while let Some(first) = self.wire.first_entry().filter(|e| e.key().0 <= self.now) {
            let ((_, order), (to, from, messages)) = first.remove_entry();
            let paused = self.hosts.get(&to).map_or(0, |h| h.paused_until);
            if paused > self.now {
                // The frame waits in the socket's buffer.
                self.wire.insert((paused, order), (to, from, messages));
                continue;
            }
            for message in &messages {
                match message {
                    PeerMessage::Raft(e) if e.group != METADATA_GROUP => {
                        self.work.partition_messages += 1
                    }
                    PeerMessage::Leaders(list) | PeerMessage::LeaderList(list) => {
                        self.work.announcements += list.len() as u64
                    }
                    _ => self.work.other_messages += 1,
                }
                let PeerMessage::Raft(Envelope { group, message: m }) = message else { continue };
                self.note(&[
                    to.0,
                    from.0,
                    group.0,
                    m.msg_type as u64,
                    m.term,
                    m.index,
                    m.entries.len() as u64,
                ]);
            }
            if let Some(node) = self.node(to) {
                messages.into_iter().for_each(|message| node.peer(from, message));
                // A broker may handle several frames before it takes the effects.
                if self.dice.chance(70) {
                    self.pump(to);
                }
            }
        }
    }

    /// Number of Raft messages that are in transit.
    pub fn all_messages(&self) -> usize {
        let all = self.wire.values().flat_map(|(.., messages)| messages);
        all.filter(|m| matches!(m, PeerMessage::Raft(_))).count()
    }

    /// Number of Raft messages of the first partition that are in transit.
    pub fn messages(&self) -> usize {
        let group = self.group();
        self.wire
            .values()
            .flat_map(|(.., messages)| messages)
            .filter(|m| matches!(m, PeerMessage::Raft(e) if e.group == group))
            .count()
    }
}

/// Returns true for a follower's acknowledgement of entries.
fn is_acknowledgement(message: &PeerMessage) -> bool {
    let PeerMessage::Raft(Envelope { message, .. }) = message else { return false };
    message.msg_type == MessageType::MsgAppendResponse && !message.reject
}
