//! Decides when a follower may be read. What it has applied is always committed, so this file only
//! limits how far its readers fall behind.
//!
//! A heartbeat carries the leader's commit index in `index`. A follower's *lag* is the age of the
//! last such index that it has applied. Its responses say in `context` whether it is in sync, and
//! whether it has readers. Raft uses neither field in these messages. Version 0.2.0 leaves both
//! empty, so no follower is read if it or its leader has that version.

use crate::ids::BrokerId;
use crate::replica::Replica;
use crate::replica::tail::Tail;
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Lag in ticks below which a follower asks for new readers. Also the lifetime of its report.
const IN_SYNC_TICKS: u32 = 20;
/// Lag in ticks at which it refuses readers. It outlasts an election, and the last report.
const LAG_TICKS_MAX: u32 = 60;
/// Ticks for which a reader counts. Readers that wait return more often.
const READER_TICKS: u32 = 100;

const IN_SYNC: u8 = 1;
const HAS_READERS: u8 = 2;
/// Each combination of the flags, so that a response allocates nothing.
static FLAGS: [u8; 4] = [0, IN_SYNC, HAS_READERS, IN_SYNC | HAS_READERS];

/// A commit index of the leader that is not applied yet.
struct Target {
    index: u64,
    age_ticks: u32,
}

/// The flags that a follower has sent last.
struct Report {
    flags: u8,
    age_ticks: u32,
}

/// The state of one replica, as a follower and as a leader.
pub(super) struct FollowerReads {
    tail: Arc<Tail>,
    lag_ticks: u32,
    target: Option<Target>,
    reader_ticks_left: u32,
    reports: BTreeMap<BrokerId, Report>,
}

impl FollowerReads {
    pub(super) fn new(tail: Arc<Tail>) -> Self {
        Self {
            tail,
            lag_ticks: LAG_TICKS_MAX,
            target: None,
            reader_ticks_left: 0,
            reports: BTreeMap::new(),
        }
    }

    /// Refuses readers until the commit index of a later heartbeat is applied.
    pub(super) fn close(&mut self) {
        self.lag_ticks = LAG_TICKS_MAX;
        self.target = None;
        self.tail.gate().set_open(false);
    }

    /// Updates the lag from the index of the last applied entry.
    pub(super) fn applied(&mut self, index: u64) {
        if let Some(reached) = self.target.take_if(|target| target.index <= index) {
            self.lag_ticks = reached.age_ticks;
            self.tail.gate().set_open(self.lag_ticks < LAG_TICKS_MAX);
        }
    }

    fn tick(&mut self) {
        self.lag_ticks = self.lag_ticks.saturating_add(1);
        if let Some(target) = &mut self.target {
            target.age_ticks = target.age_ticks.saturating_add(1);
        }
        let gate = self.tail.gate();
        gate.set_open(self.lag_ticks < LAG_TICKS_MAX);

        self.reader_ticks_left = self.reader_ticks_left.saturating_sub(1);
        if gate.was_read() {
            gate.forget_readers();
            self.reader_ticks_left = READER_TICKS;
        }
    }

    fn has_readers(&self) -> bool {
        self.reader_ticks_left > 0 || self.tail.gate().was_read()
    }

    fn flags(&self) -> Bytes {
        let in_sync = if self.lag_ticks < IN_SYNC_TICKS { IN_SYNC } else { 0 };
        let readers = if self.has_readers() { HAS_READERS } else { 0 };
        Bytes::from_static(std::slice::from_ref(&FLAGS[usize::from(in_sync | readers)]))
    }

    fn followers_with(&self, flag: u8) -> impl Iterator<Item = BrokerId> {
        let reports = self.reports.iter().filter(move |(_, report)| report.flags & flag != 0);
        reports.map(|(broker, _)| *broker)
    }
}

impl Drop for FollowerReads {
    /// Readers keep the tail of a replica that is removed or quarantined.
    fn drop(&mut self) {
        self.close();
    }
}

impl Replica {
    /// Followers of memory topics may lose their records, and other groups have no readers.
    fn allows_follower_reads(&self) -> bool {
        !self.is_volatile && self.machine().partition().is_some()
    }

    pub(super) fn tick_follower_reads(&mut self) {
        // A follower that may become quiescent again gets no heartbeat that would end its lag.
        if self.may_sleep_by().is_none() {
            self.reads.tick();
        }

        let before = self.reads.reports.len();
        self.reads.reports.retain(|_, report| {
            report.age_ticks += 1;
            report.age_ticks < IN_SYNC_TICKS
        });
        if self.reads.reports.len() < before {
            self.apply_reports();
        }
    }

    /// Adds the leader's commit index, or the follower's flags, to an outgoing message.
    pub(super) fn add_read_state(&self, message: &mut Message) {
        match message.msg_type {
            MessageType::MsgHeartbeat if self.allows_follower_reads() && self.serves() => {
                message.index = self.committed();
            }
            MessageType::MsgHeartbeatResponse if self.allows_follower_reads() => {
                message.context = self.reads.flags();
            }
            MessageType::MsgAppendResponse if self.reads.has_readers() => {
                message.context = self.reads.flags();
            }
            _ => {}
        }
    }

    /// Takes what [`Self::add_read_state`] has added, before Raft gets the message.
    pub(super) fn take_read_state(&mut self, message: &mut Message) {
        match message.msg_type {
            _ if message.term < self.term() => {}
            MessageType::MsgHeartbeat if message.index > 0 => self.take_commit_index(message),
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse => {
                if let Some(&flags) = message.context.first() {
                    message.context.clear();
                    self.take_flags(message.from, flags);
                }
            }
            _ => {}
        }
    }

    fn take_commit_index(&mut self, heartbeat: &Message) {
        let Some(leader) = self.brokers.get(&heartbeat.from) else { return };
        self.reads.tail.gate().set_leader(*leader, heartbeat.term);

        let is_intact = self.reads.tail.expects_repair(u64::MAX);
        if is_intact && self.conf().voters.contains(&self.replica.0) {
            self.reads.target.get_or_insert(Target { index: heartbeat.index, age_ticks: 0 });
            self.reads.applied(self.applied.index);
        } else {
            self.reads.close();
        }
    }

    fn take_flags(&mut self, from: u64, flags: u8) {
        let Some(follower) = self.broker_of_member(from) else { return };
        let before = self.reads.reports.insert(follower, Report { flags, age_ticks: 0 });
        if before.is_none_or(|report| report.flags != flags) {
            self.apply_reports();
        }
    }

    fn broker_of_member(&self, replica: u64) -> Option<BrokerId> {
        self.raft.raft.prs().get(replica).and(self.brokers.get(&replica).copied())
    }

    /// The group may become quiescent before the reports of removed replicas expire.
    pub(super) fn forget_removed_followers(&mut self) {
        let members = self.raft.raft.prs().iter().filter_map(|(id, _)| self.brokers.get(id));
        let members = Vec::from_iter(members);

        self.reads.reports.retain(|broker, _| members.contains(&broker));
        self.apply_reports();
    }

    fn apply_reports(&mut self) {
        let in_sync = self.reads.followers_with(IN_SYNC).collect();
        self.reads.tail.gate().set_followers_in_sync(in_sync);
        self.choose_commit_broadcast();
    }

    /// Without readers, followers learn of a commit from the next entry or heartbeat.
    pub(super) fn choose_commit_broadcast(&mut self) {
        let has_readers = self.reads.followers_with(HAS_READERS).next().is_some();
        let broadcasts = has_readers || self.profile().broadcasts_commits;
        self.raft.skip_bcast_commit(!broadcasts);
    }
}
