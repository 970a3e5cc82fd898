//! The queues of frames to peers. Each is bounded, and so is their sum. A frame that does not fit
//! is dropped; Raft sends its messages again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;
use weir_proto::v1;

/// Limit of one queue, in bytes.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Bytes that all queues share. Two of them can reach their own limit.
const SHARED_BYTES: usize = 3 * QUEUE_BYTES_MAX;
/// A queue with fewer bytes takes any frame, so that stalled peers cannot stop the others.
const RESERVED_BYTES: usize = 256 << 10;
/// Size at which a frame is sent, in bytes.
pub(super) const FRAME_BYTES: usize = 2 << 20;
/// Estimated size of a message without the data of its entries, in bytes.
const MESSAGE_BYTES: usize = 256;

/// Returns true if a queue of `own` bytes takes `more`, while all queues hold `total`. No queue
/// grows beyond the bytes that remain free.
fn has_space(own: usize, total: usize, more: usize) -> bool {
    let free = SHARED_BYTES.saturating_sub(total + more);
    own < RESERVED_BYTES || own + more <= free.min(QUEUE_BYTES_MAX)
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

/// The bytes in one queue, and in all of them.
struct Usage {
    own: AtomicUsize,
    total: Arc<AtomicUsize>,
}

/// The bytes of a queued frame, which count until this is dropped.
struct Charge {
    bytes: usize,
    usage: Arc<Usage>,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.usage.own.fetch_sub(self.bytes, Ordering::Relaxed);
        self.usage.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Creates a queue. `total` counts the bytes of all queues.
pub(super) fn queue(total: Arc<AtomicUsize>) -> (QueueSender, Queue) {
    let (frames, receiver) = mpsc::unbounded_channel();
    let usage = Arc::new(Usage { own: AtomicUsize::new(0), total });
    (QueueSender { frames, usage }, Queue(receiver))
}

/// Sending end of a queue.
pub(super) struct QueueSender {
    frames: mpsc::UnboundedSender<(v1::PeerFrame, Charge)>,
    usage: Arc<Usage>,
}

impl QueueSender {
    pub(super) fn is_closed(&self) -> bool {
        self.frames.is_closed()
    }

    pub(super) fn push(&self, frame: v1::PeerFrame) {
        let Usage { own, total } = &*self.usage;
        let bytes = weight(&frame);
        if !has_space(own.load(Ordering::Relaxed), total.load(Ordering::Relaxed), bytes) {
            return;
        }

        own.fetch_add(bytes, Ordering::Relaxed);
        total.fetch_add(bytes, Ordering::Relaxed);
        let charge = Charge { bytes, usage: self.usage.clone() };
        let _ = self.frames.send((frame, charge)); // the next frame finds a closed queue
    }
}

/// Receiving end of a queue.
pub(super) struct Queue(mpsc::UnboundedReceiver<(v1::PeerFrame, Charge)>);

impl Queue {
    /// Returns the next frame, which combines queued ones. While a peer reads nothing, small
    /// messages are batched instead of dropped. Messages keep their order. Notices that a group is
    /// quiescent come after them; at worst the group stays awake.
    pub(super) async fn next(&mut self) -> Option<v1::PeerFrame> {
        let (mut frame, charge) = self.0.recv().await?;
        let mut bytes = charge.bytes;
        while bytes < FRAME_BYTES
            && let Ok((more, charge)) = self.0.try_recv()
        {
            bytes += charge.bytes;
            combine(&mut frame, more);
        }
        Some(frame)
    }

    pub(super) fn clear(&mut self) {
        while self.0.try_recv().is_ok() {}
    }
}

fn combine(frame: &mut v1::PeerFrame, more: v1::PeerFrame) {
    frame.raft.extend(more.raft);
    frame.asleep.extend(more.asleep);
    frame.leaders.extend(more.leaders);
    frame.leaders_hash = more.leaders_hash.or(frame.leaders_hash);
    frame.leader_query |= more.leader_query;
    frame.leader_list = more.leader_list.or(frame.leader_list.take());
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
    frame.incarnation_answer = more.incarnation_answer.or(frame.incarnation_answer.take());
    if let Some(mut pulse) = more.paced_pulse {
        pulse.wants_reply |= frame.paced_pulse.is_some_and(|earlier| earlier.wants_reply);
        frame.paced_pulse = Some(pulse);
    }
}

#[cfg(test)]
mod tests {
    use super::super::wire::{direct_to_wire, from_frame, leader_to_wire};
    use super::*;
    use weir_core::effects::{LeaderAnnouncement, PeerMessage};

    /// Offers frames of 1 MiB to queues that nobody reads, and returns the bytes that they take.
    fn stall(queues: usize) -> usize {
        let mut held = vec![0; queues];
        for at in (0..queues).cycle().take(100 * queues) {
            if has_space(held[at], held.iter().sum(), 1 << 20) {
                held[at] += 1 << 20;
            }
        }
        held.iter().sum()
    }

    #[test]
    fn stalled_peers_share_one_limit_and_leave_space_for_others() {
        assert_eq!([1, 2].map(stall), [QUEUE_BYTES_MAX, 2 * QUEUE_BYTES_MAX]);
        assert!(stall(30) < SHARED_BYTES);
        assert!(has_space(FRAME_BYTES, stall(30), 1 << 20));
        assert!(has_space(0, SHARED_BYTES, 32 << 20), "the largest batch");
    }

    #[tokio::test]
    async fn queued_frames_are_combined_in_order_and_counted() {
        let queued = Arc::<AtomicUsize>::default();
        let (sender, mut queue) = queue(queued.clone());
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
            sender.push(frame);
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

        let (sender, mut queue) = queue(Arc::default());
        for frame in
            [change(1), direct_to_wire(list.clone()), change(0), direct_to_wire(query.clone())]
        {
            sender.push(frame);
        }
        let combined = queue.next().await.unwrap();

        let changes = PeerMessage::Leaders(vec![leader; 2]);
        let hash = PeerMessage::LeadersHash(0);
        assert_eq!(from_frame(combined), [PeerMessage::Alive, list, changes, hash, query]);
    }
}
