//! Messages between brokers and their wire format. Each pair of brokers has one stream in each
//! direction for all groups. Only prost decodes peers' messages (see deny.toml on rust-protobuf).

mod wire;

use crate::dial::{Target, connect};
use crate::introductions::Introductions;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use weir_core::effects::{
    Asleep, DamagedReplica, Effects, Envelope, LeaderAnnouncement, PeerMessage, Pulse,
};
use weir_core::eraftpb::{Entry, EntryType, Message, MessageType};
use weir_core::ids::{BrokerId, RaftGroupId, ReplicaId};
use weir_core::node::incarnation::{Incarnation, IncarnationAnswer, IncarnationQuery};
use weir_engine::error::ErrorKind;
use weir_engine::runtime::driver::PeerSender;
use weir_engine::runtime::view::BrokerView;
use weir_proto::v1;
use weir_proto::v1::peer_client::PeerClient;
use weir_rpc::status;
use weir_tls::internal::MemberIdentity;
use wire::{damaged_to_wire, direct_to_wire, leader_to_wire, pulse_to_wire, to_wire};

pub use wire::from_frame;

/// Limit of the queue to one peer, in bytes. Messages beyond it are dropped; Raft sends them again.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// First backoff before reconnecting.
const WAIT_MIN: Duration = Duration::from_millis(50);
/// Longest backoff before reconnecting.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// Duration after which the address of a stream counts as correct.
const WORKED_AFTER: Duration = Duration::from_secs(5);
/// Size at which a frame is sent, in bytes.
const FRAME_BYTES: usize = 2 << 20;
/// Estimated size of a message without the data of its entries, in bytes.
const MESSAGE_BYTES: usize = 256;

/// Streams to all peers; each is opened with its first message.
pub struct Peers {
    view: Arc<BrokerView>,
    runtime: Handle,
    cluster_id: String,
    introductions: Arc<Introductions>,
    streams: HashMap<BrokerId, Stream>,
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
        let streams = HashMap::new();
        Self {
            view,
            runtime,
            cluster_id,
            introductions,
            streams,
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

    fn queue(&mut self, to: BrokerId, frame: v1::PeerFrame) {
        if to == self.view.broker {
            return;
        }
        let stream = self.streams.entry(to).or_insert_with(|| {
            let (frames, receiver) = mpsc::unbounded_channel();
            let queued = Arc::<AtomicUsize>::default();
            let link = Link {
                view: self.view.clone(),
                to,
                introductions: self.introductions.clone(),
                hello: v1::PeerHello {
                    cluster_id: self.cluster_id.clone(),
                    broker_id: self.view.broker.0,
                    to_broker_id: to.0,
                    incarnation: 0,
                },
                removed: self.removed.clone(),
            };
            self.runtime.spawn(link.run(Queue { frames: receiver, queued: queued.clone() }));
            Stream { frames, queued }
        });
        let bytes = weight(&frame);
        if stream.frames.is_closed() {
            self.streams.remove(&to); // the stream may end while its queue is full
        } else if stream.queued.load(Ordering::Relaxed) + bytes <= QUEUED_BYTES_MAX {
            stream.queued.fetch_add(bytes, Ordering::Relaxed);
            let _ = stream.frames.send((frame, bytes)); // the next frame finds a closed stream
        }
    }
}

/// Estimated size of a frame in memory, in bytes.
fn weight(frame: &v1::PeerFrame) -> usize {
    let data = |m: &v1::RaftMessage| {
        m.entries.iter().map(|e| e.data.len()).sum::<usize>() + m.checkpoint.len()
    };
    let answer = frame
        .incarnation_answer
        .as_ref()
        .map_or(0, |a| (a.members.len() + a.rolled_back.len()) / 16);
    let messages =
        frame.raft.len() + frame.asleep.len() + frame.leaders.len() + frame.damaged.len() + answer;
    let listed = frame.leader_list.as_ref().map_or(0, |list| list.leaders.len());
    let messages = messages + frame.cleaned.len() + listed;
    let encoded = frame.channels.iter().chain(&frame.repairs).chain(&frame.reports);
    let encoded: usize = encoded.map(|bytes| bytes.len()).sum();
    frame.raft.iter().map(data).sum::<usize>() + encoded + (messages + 1) * MESSAGE_BYTES
}

/// Sending end of the queue to one peer.
struct Stream {
    /// frames with their sizes
    frames: mpsc::UnboundedSender<(v1::PeerFrame, usize)>,
    queued: Arc<AtomicUsize>,
}

/// Receiving end of the queue to one peer.
struct Queue {
    frames: mpsc::UnboundedReceiver<(v1::PeerFrame, usize)>,
    /// bytes in the queue
    queued: Arc<AtomicUsize>,
}

impl Queue {
    /// Returns the next frame, which combines queued ones. While a peer reads nothing, small
    /// messages are batched instead of dropped. Messages keep their order. Notices that a group is
    /// quiescent come after them; at worst the group stays awake.
    async fn next(&mut self) -> Option<v1::PeerFrame> {
        let (mut frame, mut bytes) = self.frames.recv().await?;
        while bytes < FRAME_BYTES
            && let Ok((more, of_more)) = self.frames.try_recv()
        {
            bytes += of_more;
            frame.raft.extend(more.raft);
            frame.asleep.extend(more.asleep);
            frame.leaders.extend(more.leaders);
            frame.leaders_hash = more.leaders_hash.or(frame.leaders_hash);
            frame.leader_query |= more.leader_query;
            frame.leader_list = more.leader_list.or(frame.leader_list);
            frame.damaged.extend(more.damaged);
            frame.cleaned.extend(more.cleaned);
            frame.channels.extend(more.channels);
            frame.repairs.extend(more.repairs);
            frame.reports.extend(more.reports);
            if more.disk != v1::DiskState::Unspecified as i32 {
                frame.disk = more.disk;
            }
            frame.pulse = more.pulse.or(frame.pulse);
            frame.incarnation_query = more.incarnation_query.or(frame.incarnation_query);
            frame.incarnation_answer = more.incarnation_answer.or(frame.incarnation_answer);
        }
        self.queued.fetch_sub(bytes, Ordering::Relaxed);
        Some(frame)
    }

    fn clear(&mut self) {
        while let Ok((_, bytes)) = self.frames.try_recv() {
            self.queued.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl PeerSender for Peers {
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
                self.queue(to, full);
            }
        }
        for (to, Asleep { group, term, index }) in effects.asleep.drain(..) {
            let asleep = v1::Asleep { group: group.0, term, index };
            frames.entry(to).or_default().0.asleep.push(asleep);
        }
        for (to, (frame, _)) in frames {
            if !frame.raft.is_empty() || !frame.asleep.is_empty() {
                self.queue(to, frame);
            }
        }
        for (to, message) in effects.direct.drain(..) {
            self.queue(to, direct_to_wire(message));
        }
        if effects.start_without_data.take().is_some() {
            (self.rolled_back)();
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
            let meta = self.view.metadata();
            for id in meta.brokers.keys() {
                self.queue(BrokerId(*id), frame.clone());
            }
        }
    }
}

struct Link {
    view: Arc<BrokerView>,
    to: BrokerId,
    introductions: Arc<Introductions>,
    hello: v1::PeerHello,
    removed: Arc<dyn Fn() + Send + Sync>,
}

impl Link {
    /// Reconnects until the peer is removed. Messages that could not be sent are dropped.
    async fn run(self, mut frames: Queue) {
        let mut wait = WAIT_MIN;
        let mut failed: usize = 0;
        loop {
            let meta = self.view.metadata();
            let member = meta.broker(self.to);
            // alternates with the address in the metadata; the broker proves that it is the right
            // one
            let configured = member.filter(|_| failed % 2 == 1);
            let configured = configured.and_then(|b| self.introductions.configured(&b.name));
            let named = configured.or_else(|| member.map(|b| b.peer_address.clone()));
            if named.is_none() && self.to.0 <= meta.last_id {
                return; // the peer was removed
            }
            if named.is_none() {
                // a broker that joins may have missed its leader, or have forgotten its address
                self.introductions.confirm_with_members(self.to, &meta).await;
            }
            let address = named.clone().or_else(|| self.introductions.address(self.to));
            let Some(address) = address else { return };
            let begun = Instant::now();
            let target = Target { name: member.map(|b| &*b.name), address: &address };
            match self.connect_and_exchange(target, &mut frames).await {
                Ok(()) => return,
                Err(error) => {
                    if named.is_none() {
                        self.introductions.forget(self.to);
                    }
                    tracing::debug!(peer = %self.to, %address, %error, "peer stream");
                    let refusal = error.downcast_ref().and_then(status::read);
                    if refusal.is_some_and(|refusal| refusal.kind == ErrorKind::Removed) {
                        (self.removed)();
                    }
                }
            }
            if begun.elapsed() > WORKED_AFTER {
                wait = WAIT_MIN; // the address was correct
                failed = 0;
            } else {
                failed += 1;
            }
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(WAIT_MAX);
            // queued messages are outdated: Raft sends again
            frames.clear();
        }
    }

    /// Sends frames until the queue is closed. When the certificates change, the stream moves to a
    /// new connection without losing or reordering a frame.
    async fn connect_and_exchange(
        &self,
        target: Target<'_>,
        frames: &mut Queue,
    ) -> anyhow::Result<()> {
        let mut changes = self.introductions.dialer.changes();
        let mut next = Some(connect(&self.introductions.dialer, target).await?);
        while let Some(client) = next {
            next = self.exchange(client, frames, self.successor(target, &mut changes)).await?;
        }
        Ok(())
    }

    /// Waits for other certificates, and returns a connection with them that the peer has accepted.
    async fn successor(
        &self,
        target: Target<'_>,
        changes: &mut watch::Receiver<Option<MemberIdentity>>,
    ) -> PeerClient<Channel> {
        let _ = changes.changed().await; // this link holds a sender
        loop {
            // in TLS 1.3, a client learns only from its first call that it was refused
            if let Ok(mut client) = connect(&self.introductions.dialer, target).await
                && client.hello(v1::HelloRequest::default()).await.is_ok()
            {
                return client;
            }
            tokio::time::sleep(WAIT_MAX).await;
        }
    }

    /// Sends frames on one connection. Returns its successor once the peer has received them all,
    /// or `None` if the queue is closed.
    async fn exchange(
        &self,
        mut client: PeerClient<Channel>,
        frames: &mut Queue,
        successor: impl Future<Output = PeerClient<Channel>>,
    ) -> anyhow::Result<Option<PeerClient<Channel>>> {
        let mut successor = std::pin::pin!(successor);
        let (sender, receiver) = mpsc::channel(8);
        // sent first: otherwise acknowledgements over this stream could be missed later
        let incarnation = self.view.incarnation.load(Ordering::Acquire);
        let hello = v1::PeerHello { incarnation, ..self.hello.clone() };
        sender.send(v1::PeerFrame { hello: Some(hello), ..Default::default() }).await?;
        let mut call = std::pin::pin!(client.exchange(ReceiverStream::new(receiver)));
        loop {
            // polls the call first, also while a frame waits for space: it must have started before
            // anything can be sent
            let frame = tokio::select! {
                biased;
                ended = &mut call => { ended?; anyhow::bail!("the peer ended the stream") }
                next = &mut successor => {
                    let last = v1::PeerFrame { continued: true, ..Default::default() };
                    tokio::join!(call, async move { sender.send(last).await }).0?;
                    return Ok(Some(next));
                }
                frame = frames.next() => frame,
            };
            let Some(mut frame) = frame else { return Ok(None) };
            if self.view.incarnation.load(Ordering::Acquire) > 0 {
                frame.incarnation_query = None; // outdated: its data would look older than it is
            }
            tokio::select! {
                biased;
                ended = &mut call => { ended?; anyhow::bail!("the peer ended the stream") }
                sent = sender.send(frame) => sent?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::wire::from_wire;
    use super::*;

    #[tokio::test]
    async fn queued_frames_are_combined_in_order_and_counted() {
        let (sender, frames) = mpsc::unbounded_channel();
        let queued = Arc::<AtomicUsize>::default();
        let mut queue = Queue { frames, queued: queued.clone() };
        let frame = |index: u64, bytes: usize| {
            let entries = vec![v1::RaftEntry { data: vec![0; bytes].into(), ..Default::default() }];
            let raft = vec![v1::RaftMessage { index, entries, ..Default::default() }];
            v1::PeerFrame {
                raft,
                asleep: vec![v1::Asleep { index, ..Default::default() }],
                ..Default::default()
            }
        };
        let full = v1::PeerFrame {
            disk: v1::DiskState::Full.into(),
            damaged: vec![Default::default()],
            ..Default::default()
        };
        for frame in [frame(1, 10), full, frame(2, FRAME_BYTES), frame(3, 10)] {
            let bytes = weight(&frame);
            queued.fetch_add(bytes, Ordering::Relaxed);
            sender.send((frame, bytes)).unwrap();
        }
        let first = queue.next().await.unwrap();
        let indexes = |f: &v1::PeerFrame| f.raft.iter().map(|m| m.index).collect::<Vec<_>>();
        assert_eq!(
            (indexes(&first), first.asleep.len(), first.damaged.len(), first.disk()),
            (vec![1, 2], 2, 1, v1::DiskState::Full)
        );
        assert_eq!(queued.load(Ordering::Relaxed), weight(&frame(3, 10)));
        queue.clear();
        assert_eq!(queued.load(Ordering::Relaxed), 0);
        drop(sender);
        assert!(queue.next().await.is_none());
    }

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
            rebuild: true,
            rolled_back: vec![BrokerId(2)],
            log_ms: 6,
        };
        let frame = v1::PeerFrame { pulse: Some(pulse_to_wire(pulse)), ..Default::default() };
        assert_eq!(from_frame(frame), [PeerMessage::Alive, PeerMessage::Pulse(pulse)]);
        for message in
            [PeerMessage::IncarnationQuery(query), PeerMessage::IncarnationAnswer(answer)]
        {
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

    #[tokio::test]
    async fn a_combined_frame_has_the_list_of_leaders_then_their_changes_and_then_the_last_hash() {
        let leader = LeaderAnnouncement::default();
        let change = |hash| v1::PeerFrame {
            leaders: vec![leader_to_wire(&leader)],
            leaders_hash: Some(hash),
            ..Default::default()
        };
        let list = PeerMessage::LeaderList(Vec::new());
        let query = PeerMessage::LeaderQuery;

        let (sender, frames) = mpsc::unbounded_channel();
        for frame in
            [change(1), direct_to_wire(list.clone()), change(0), direct_to_wire(query.clone())]
        {
            sender.send((frame, 0)).unwrap();
        }
        let combined = Queue { frames, queued: Arc::default() }.next().await.unwrap();

        let changes = PeerMessage::Leaders(vec![leader; 2]);
        let hash = PeerMessage::LeadersHash(0);
        assert_eq!(from_frame(combined), [PeerMessage::Alive, list, changes, hash, query]);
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
