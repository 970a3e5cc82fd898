//! Faults of the bucket, and what makes records cold.

use super::bucket::{Inspection, Request, at_once};
use crate::state::Asked;
use crate::{Faults, TOPIC, World};
use weir_archive::Archive;
use weir_archive::format::{segment_key, segment_of};
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind};
use weir_core::machine::metadata::state::{CleanupPolicy, TopicSpec};

impl World {
    /// Every request to the bucket fails for `ms`. [`World::heal`] does not end that, because a
    /// cluster must recover without its bucket.
    pub fn cut_bucket(&mut self, ms: u64) {
        self.count("outage of the bucket");
        self.archiving().weather.away_until = self.now.saturating_add(ms);
    }

    /// Gives the bucket a quota that it has just reached.
    pub fn fill_bucket(&mut self) {
        self.count("full bucket");
        let quota = self.bucket().bytes();
        let archiving = self.archiving();
        archiving.weather.quota = Some(quota);
        archiving.audit.was_full = true;
    }

    /// Every request of one kind fails, until [`World::heal_bucket`].
    pub(crate) fn refuse_requests(&mut self, kind: Request) {
        self.count("refused kind of request");
        self.archiving().weather.refused = Some(kind);
    }

    /// Lets a retention policy refuse every deletion, until [`World::heal_bucket`].
    pub fn refuse_deletions(&mut self) {
        self.refuse_requests(Request::Delete);
    }

    /// Ends the faults of the bucket that come by chance.
    pub(crate) fn calm_bucket(&mut self) {
        let weather = &mut self.archiving().weather;
        (weather.away_until, weather.fault_percent) = (0, 0);
    }

    /// Ends all faults of the bucket's requests.
    pub fn heal_bucket(&mut self) {
        self.archiving().weather = Default::default();
    }

    /// Restarts a broker, which has no archive in its settings for `ms`.
    pub fn restart_without_archive(&mut self, at: BrokerId, ms: u64) {
        self.count("broker without the archive");
        let until = self.now + ms;
        self.archiving().off_until.insert(at, until);
        self.crash(at);
    }

    pub(crate) fn break_archive(&mut self) {
        if self.archiving.is_none() {
            return;
        }

        let ms = self.dice.roll(5_000);
        match self.dice.roll(3_000) {
            0 => self.cut_bucket(ms),
            1..=6 => self.archiving().weather.fault_percent = ms % 20,
            7..=8 => self.archiving().consumer_rests_until = self.now + 3 * ms,
            9..=14 => self.fill_disk(),
            15..=17 if self.compaction.is_some() && !self.groups.is_empty() => {
                match self.topic_spec().local_retention_bytes {
                    0 if self.archiving().keeps_segments => {}
                    0 => self.lose_segment(),
                    _ => self.toggle_compaction(),
                }
            }
            18 => {
                let at = self.any();
                self.restart_without_archive(at, 2 * ms);
            }
            _ => {}
        }
    }

    /// Tells a broker that its disk is nearly full, until it restarts.
    fn fill_disk(&mut self) {
        let at = self.any();
        if let Some(node) = self.node(at) {
            node.set_disk_size(1_000_000, 250_000);
        }
    }

    fn topic_spec(&self) -> TopicSpec {
        self.oracle().metadata().topics[TOPIC].spec.clone()
    }

    /// Records become cold only while the topic is not compacted, and then meet compaction.
    fn toggle_compaction(&mut self) {
        let Some(controller) = self.controller() else { return };
        let mut spec = self.topic_spec();
        let policy = match spec.compaction() {
            Some(_) => CleanupPolicy::Delete,
            None => CleanupPolicy::CompactAndDelete,
        };
        spec.cleanup.as_mut().expect("the topic was created as a compacted one").set_policy(policy);

        self.count("changed cleanup policy");
        let topic = ApplyTopic { name: TOPIC.into(), spec, ..Default::default() };
        self.propose(controller, Asked::Administer, CommandKind::ApplyTopic(topic));
    }

    /// Restarts all brokers with one time, which is ahead of all wrong clocks.
    pub(super) fn set_all_clocks(&mut self) {
        self.count("correction of all clocks");
        for at in self.brokers() {
            let drifted_ms = self.now as i64 * self.hosts[&at].drift / 1_000;
            self.set_clock(at, 2 * 3_600_000 - drifted_ms);
            self.crash(at);
        }
    }

    /// A compacted partition has all its records on disk, so it can replace any segment.
    fn lose_segment(&mut self) {
        let group = self.group();
        let keys = self.archiving().audit.newest.get(&group).into_iter().flat_map(|(_, keys)| keys);
        let segments = Vec::from_iter(keys.filter(|key| segment_of(key).is_some()).cloned());

        if let Some(key) = self.dice.pick(&segments) {
            self.count("lost segment");
            self.bucket().lose(&key);
        }
    }

    /// A person deletes some segments and indexes whose records are on all disks, while the bucket is away.
    /// Returns their keys.
    pub fn delete_local_segments(&mut self) -> Vec<String> {
        self.cut_bucket(3_000);
        self.run(2_000, Faults::None);

        let archive = Archive::new(Inspection::of(&self.bucket()));
        let mut keys = Vec::new();
        for group in self.groups.clone() {
            let state = self.oracle().partition(group).expect("it has records");
            let (listed, local) = (state.segments.segments(), state.segments.cold_offset());
            let all =
                at_once(archive.expand(group, listed, state.cut.offset)).expect("it is whole");
            let deleted = all.iter().filter(|at| at.extent.start >= local);
            keys.extend(deleted.map(|segment| segment_key(group, segment.name)));
        }

        keys.retain(|_| self.dice.chance(30));
        for key in &keys {
            self.count("deleted segment");
            self.bucket().lose(key);
        }
        keys
    }

    /// Returns the key of the segment with the first records of the first partition.
    pub fn first_segment_key(&self) -> String {
        let group = self.group();
        let listed = self.oracle().partition(group).expect("it has records").segments.segments();
        let archive = Archive::new(Inspection::of(&self.bucket()));
        let all = at_once(archive.expand(group, listed, 0)).expect("its indexes exist");
        segment_key(group, all.iter().find(|at| at.level == 0).expect("there is one").name)
    }

    /// Returns true while the consumer lets its backlog grow cold.
    pub(crate) fn consumer_rests(&self) -> bool {
        self.archiving.as_ref().is_some_and(|archiving| self.now < archiving.consumer_rests_until)
    }
}
