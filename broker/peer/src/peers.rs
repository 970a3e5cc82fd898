//! Messages between brokers and their wire format. A broker has a control stream to each peer, for
//! pulses and announcements. From [`LEVEL_DATA_STREAMS`] on, the messages of groups have a data
//! stream for each shard, so that no pulse waits behind them. Only prost decodes peers' messages
//! (see deny.toml on rust-protobuf).

mod arrivals;
mod link;
mod pieces;
mod queue;
mod wire;

use crate::introductions::Introductions;
use link::Link;
use parking_lot::RwLock;
use queue::{FRAME_BYTES, QueueSender};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use weir_core::effects::{
    Asleep, DamagedReplica, Effects, Envelope, LeaderAnnouncement, PeerMessage, Pulse,
};
use weir_core::eraftpb::{Entry, EntryType, Message, MessageType};
use weir_core::features::LEVEL_DATA_STREAMS;
use weir_core::ids::{BrokerId, RaftGroupId, ReplicaId};
use weir_core::node::incarnation::{Incarnation, IncarnationAnswer, IncarnationQuery};
use weir_engine::runtime::driver::PeerSender;
use weir_engine::runtime::view::BrokerView;
use weir_proto::v1;
use wire::{damaged_to_wire, direct_to_wire, leader_to_wire, pulse_to_wire, to_wire};

pub use arrivals::Arrivals;

/// Limit of the data streams to one peer. Further shards share them.
const DATA_STREAMS_MAX: usize = 8;
/// Time between the calls of a broker without metadata.
const UNKNOWN_CALL_EVERY: Duration = Duration::from_secs(2);

/// One of the streams to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Lane {
    Control,
    Data(usize),
}

struct Stream {
    frames: QueueSender,
    /// see [`Link::is_accepted`]
    is_accepted: Option<Arc<AtomicBool>>,
}

impl Stream {
    fn is_usable(&self) -> bool {
        self.is_accepted.as_ref().is_none_or(|is_accepted| is_accepted.load(Ordering::Relaxed))
    }
}

/// Streams to all peers; each is opened with its first message.
pub struct Peers {
    view: Arc<BrokerView>,
    runtime: Handle,
    cluster_id: String,
    introductions: Arc<Introductions>,
    /// see [`v1::PeerFrame::process`]
    process: u64,
    streams: RwLock<HashMap<(BrokerId, Lane), Stream>>,
    queued_bytes: Arc<AtomicUsize>,
    removed: Arc<dyn Fn() + Send + Sync>,
    rolled_back: Arc<dyn Fn() + Send + Sync>,
}

impl Peers {
    /// `cluster_id` is the cluster of this broker.
    pub fn new(
        view: Arc<BrokerView>,
        runtime: Handle,
        cluster_id: String,
        introductions: Arc<Introductions>,
    ) -> Self {
        let nothing: Arc<dyn Fn() + Send + Sync> = Arc::new(|| {});
        Self {
            view,
            runtime,
            cluster_id,
            introductions,
            process: uuid::Uuid::new_v4().as_u64_pair().0,
            streams: RwLock::default(),
            queued_bytes: Arc::default(),
            removed: nothing.clone(),
            rolled_back: nothing,
        }
    }

    /// Sets the callback for a peer's notice that this broker is no longer a member.
    pub fn on_removal(&mut self, run: impl Fn() + Send + Sync + 'static) {
        self.removed = Arc::new(run);
    }

    /// Sets the callback for a volume that was rolled back and must not be used.
    pub fn on_rollback(&mut self, run: impl Fn() + Send + Sync + 'static) {
        self.rolled_back = Arc::new(run);
    }

    /// Calls the members until this broker has metadata. Nobody calls one that was removed before it got
    /// any, so only their refusal can tell it.
    pub async fn call_until_known(peers: Weak<Self>) {
        loop {
            tokio::time::sleep(UNKNOWN_CALL_EVERY).await;
            let is_unknown = |peers: &Arc<Self>| peers.view.metadata().brokers.is_empty();
            let Some(peers) = peers.upgrade().filter(is_unknown) else { return };

            for member in peers.introductions.find_members().await {
                peers.queue(member, Lane::Control, v1::PeerFrame::default());
            }
        }
    }

    /// Returns the sender for a shard of the core.
    pub fn sender(self: &Arc<Self>, shard: usize) -> ShardSender {
        ShardSender { peers: self.clone(), shard, data_lane: Lane::Control }
    }

    /// The control stream stands in for a data stream without a connection. Otherwise a peer could
    /// get the pulses of this broker, and none of its other messages.
    fn queue(&self, to: BrokerId, lane: Lane, frame: v1::PeerFrame) {
        if to == self.view.broker {
            return;
        }

        let is_missing = match self.streams.read().get(&(to, lane)) {
            Some(stream) if stream.frames.is_closed() => true,
            Some(stream) if stream.is_usable() => return stream.frames.push(frame),
            stream => stream.is_none(),
        };

        if is_missing {
            let mut streams = self.streams.write();
            streams.retain(|_, stream| !stream.frames.is_closed());
            let stream = streams.entry((to, lane)).or_insert_with(|| self.open(to, lane));
            if stream.is_usable() {
                return stream.frames.push(frame);
            }
        }
        self.queue(to, Lane::Control, frame);
    }

    fn open(&self, to: BrokerId, lane: Lane) -> Stream {
        let (frames, receiver) = queue::queue(self.queued_bytes.clone());
        let is_accepted = (lane != Lane::Control).then(Arc::<AtomicBool>::default);
        let link = Link {
            view: self.view.clone(),
            to,
            introductions: self.introductions.clone(),
            hello: v1::PeerHello {
                cluster_id: self.cluster_id.clone(),
                broker_id: self.view.broker.0,
                to_broker_id: to.0,
                ..Default::default()
            },
            removed: self.removed.clone(),
            process: self.process,
            is_accepted: is_accepted.clone(),
        };

        self.runtime.spawn(link.run(receiver));
        Stream { frames, is_accepted }
    }
}

/// Sends the messages of one shard.
pub struct ShardSender {
    peers: Arc<Peers>,
    shard: usize,
    data_lane: Lane,
}

impl ShardSender {
    fn queue_data(&mut self, to: BrokerId, frame: v1::PeerFrame) {
        if self.data_lane == Lane::Control
            && self.peers.view.metadata().feature_level() >= LEVEL_DATA_STREAMS
        {
            self.data_lane = Lane::Data(self.shard % DATA_STREAMS_MAX);
        }
        self.peers.queue(to, self.data_lane, frame);
    }
}

impl PeerSender for ShardSender {
    fn send(&mut self, effects: &mut Effects) {
        let mut frames: HashMap<BrokerId, (v1::PeerFrame, usize)> = HashMap::new();
        for (to, envelope) in effects.messages.drain(..) {
            let message = to_wire(envelope);
            let bytes: usize = message.entries.iter().map(|e| e.data.len()).sum();
            let (frame, held) = frames.entry(to).or_default();
            *held += bytes + message.checkpoint.len();
            frame.raft.push(message);
            if *held > FRAME_BYTES {
                let full = std::mem::take(frame);
                *held = 0;
                self.queue_data(to, full);
            }
        }
        for (to, Asleep { group, term, index }) in effects.asleep.drain(..) {
            let asleep = v1::Asleep { group: group.0, term, index };
            frames.entry(to).or_default().0.asleep.push(asleep);
        }
        for (to, (frame, _)) in frames {
            if !frame.raft.is_empty() || !frame.asleep.is_empty() {
                self.queue_data(to, frame);
            }
        }
        for (to, message) in effects.direct.drain(..) {
            if matches!(
                message,
                PeerMessage::Channel(_) | PeerMessage::Repair(_) | PeerMessage::Cleaned(_)
            ) {
                self.queue_data(to, direct_to_wire(message));
            } else {
                self.peers.queue(to, Lane::Control, direct_to_wire(message));
            }
        }
        if effects.start_without_data.take().is_some() {
            (self.peers.rolled_back)();
        }
        let disk = effects.disk_full.map_or(v1::DiskState::Unspecified, |full| match full {
            true => v1::DiskState::Full,
            false => v1::DiskState::Available,
        });
        let leaders: Vec<_> = effects.announce.iter().map(leader_to_wire).collect();
        let damaged: Vec<_> = effects.damaged_replicas.iter().map(damaged_to_wire).collect();
        let has_reports = !leaders.is_empty() || !damaged.is_empty();
        if has_reports || effects.disk_full.is_some() || effects.pulse.is_some() {
            let pulse = effects.pulse.take().map(pulse_to_wire);
            let frame = v1::PeerFrame {
                leaders,
                leaders_hash: effects.leaders_hash,
                damaged,
                disk: disk.into(),
                pulse,
                ..Default::default()
            };
            let meta = self.peers.view.metadata();
            for id in meta.brokers.keys() {
                self.peers.queue(BrokerId(*id), Lane::Control, frame.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::wire::{from_frame, from_wire};
    use super::*;

    #[test]
    fn incarnation_messages_survive_encoding() {
        let pulse = Pulse {
            incarnation: Incarnation(1 << 32 | 7),
            log_ms: 5,
            sync_ms: 3,
            slow: true,
            is_damaged: true,
        };
        let query = IncarnationQuery { incarnation: Incarnation(9), nonce: 4 };
        let answer = IncarnationAnswer {
            nonce: 4,
            newest: Incarnation(8),
            takes_part: true,
            version: 3,
            members: vec![BrokerId(1), BrokerId(2)],
            witnesses: vec![BrokerId(1)],
            rebuild: true,
            rolled_back: vec![BrokerId(2)],
            log_ms: 6,
        };
        let frame = v1::PeerFrame { pulse: Some(pulse_to_wire(pulse)), ..Default::default() };
        assert_eq!(from_frame(frame), [PeerMessage::Alive, PeerMessage::Pulse(pulse)]);
        let paced = weir_core::effects::PacedPulse {
            pulse,
            leaders_hash: Some(2),
            is_disk_full: true,
            pause_ticks: 100,
            wants_reply: true,
        };
        for message in [
            PeerMessage::PacedPulse(paced),
            PeerMessage::IncarnationQuery(query),
            PeerMessage::IncarnationAnswer(answer),
        ] {
            assert_eq!(from_frame(direct_to_wire(message.clone())), [PeerMessage::Alive, message]);
        }
    }

    #[test]
    fn a_leader_and_a_damaged_replica_are_different_messages_of_one_frame() {
        let group = RaftGroupId(7);
        let leader = LeaderAnnouncement {
            group,
            term: 3,
            settled_epoch: Some(2),
            is_blocked: true,
            has_ended: true,
        };
        let damaged = DamagedReplica { group, replica: ReplicaId(9) };
        let leaders = vec![leader_to_wire(&leader)];
        let frame = v1::PeerFrame {
            leaders,
            damaged: vec![damaged_to_wire(&damaged)],
            ..Default::default()
        };
        let leaders = PeerMessage::Leaders(vec![leader]);
        let damaged = PeerMessage::DamagedReplicas(vec![damaged]);
        assert_eq!(from_frame(frame), [PeerMessage::Alive, leaders, damaged]);
    }

    #[test]
    fn raft_messages_survive_encoding_and_local_types_are_refused() {
        let mut message = Message {
            msg_type: MessageType::MsgAppend,
            to: 2,
            from: 1,
            term: 3,
            index: 9,
            commit: 8,
            ..Default::default()
        };
        message.set_entries(
            vec![Entry { term: 3, index: 10, data: "batch".into(), ..Default::default() }].into(),
        );
        let envelope = Envelope { group: RaftGroupId(5), message };
        assert_eq!(from_wire(to_wire(envelope.clone())), Some(envelope));
        assert_eq!(
            from_wire(v1::RaftMessage { kind: MessageType::MsgHup as u32, ..Default::default() }),
            None
        );
        assert_eq!(from_wire(v1::RaftMessage { kind: 900, ..Default::default() }), None);
    }
}
