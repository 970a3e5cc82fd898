//! A cluster that continues the archive of another one. Each is a [`World`], and they share only
//! buckets.

use super::Bucket;
use super::inheritance::Ancestry;
use crate::state::{Asked, Cleaners, Producer};
use crate::{Faults, PARTITIONS, TOPIC, World};
use weir_archive::ArchiveError;
use weir_archive::archiver::{Promotion, Role, Settings};
use weir_checker::{Event, RecordPosition};
use weir_core::features::LEVEL_MAX;
use weir_core::ids::RaftGroupId;
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::state::{Broker, MetadataState};

/// Time for which one of two clusters runs before the other, ms.
const TURN_MS: u64 = 20;
/// Time after the last fault within which a promotion must end, ms.
const PROMOTED_WITHIN_MS: u64 = 60_000;
/// Time after which an administrator corrects the clocks for which a promotion waits.
const CLOCKS_CORRECTED_AFTER_MS: u64 = 10_000;

/// Where a standby keeps its archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyBucket {
    /// It waits at the bucket of its predecessor.
    Shared,
    /// It copies that bucket.
    Own,
}

/// The settings of a standby, and what it continues.
#[derive(Default)]
pub(super) struct Succession {
    /// `None` if it waits at its own bucket.
    pub(super) source: Option<Bucket>,
    pub(super) is_source_away: bool,
    pub(super) promotion: Option<Promotion>,
    pub(super) replaces: Option<String>,
    pub(super) ancestry: Ancestry,
}

/// Roles.
impl World {
    /// Creates an unused cluster that follows the archive of this one.
    pub fn standby(&mut self, seed: u64, brokers: u64, bucket: StandbyBucket) -> World {
        let feature_level_max = LEVEL_MAX.stored();
        let model = Broker { feature_level_max, version: "1".to_owned(), ..Default::default() };
        let broker = |id| Broker { id, name: format!("b-{id}"), ..model.clone() };
        let cluster_id = format!("{}-{seed}", self.cluster_id());
        let mut meta = MetadataState::form(&cluster_id, &Vec::from_iter((1..=brokers).map(broker)));
        meta.feature_level = feature_level_max;

        let mut world = World::without_hosts(seed, self.oracle().metadata(), self.limits.clone());
        world.groups.clear();
        world.producers.clear();
        world.compaction = self.compaction.as_ref().map(|_| Cleaners::default());
        // A promotion skips producer ids, which the model of their allocation does not.
        world.allocator.next = u64::MAX;
        world.policies.proposed = self.policies.proposed + (1 << 20);

        let mut world = world.form(meta).varied().with_archive(self.archiving().settings.clone());
        world.now = self.now;
        world.keep_segments();
        world.archiving().succession = Some(Succession::default());
        match bucket {
            StandbyBucket::Shared => world.use_bucket(self.bucket()),
            StandbyBucket::Own => world.succession().source = Some(self.bucket()),
        }
        world
    }

    pub(super) fn cluster_id(&self) -> String {
        self.oracle().metadata().cluster_id.clone()
    }

    pub(super) fn succession(&mut self) -> &mut Succession {
        self.archiving().succession.as_mut().expect("the cluster began as a standby")
    }

    /// Random faults lose no segment, because a point that lacks one cannot be recovered.
    pub fn keep_segments(&mut self) {
        self.archiving().keeps_segments = true;
    }

    /// Asks a standby to replace a cluster.
    pub fn promote(&mut self, promotion: Promotion, replaced: &World) {
        self.succession().promotion = Some(promotion);
        self.succession().replaces = Some(replaced.cluster_id());
        self.replace_archivers();
    }

    /// Demotes the cluster, or calls that off.
    pub fn set_demoted(&mut self, is_demoted: bool) {
        self.archiving().is_demoted = is_demoted;
        self.replace_archivers();
    }

    /// Changes the settings of the archive while the brokers run.
    pub fn change_archive(&mut self, change: impl FnOnce(&mut Settings)) {
        change(&mut self.archiving().settings);
        self.replace_archivers();
    }

    fn replace_archivers(&mut self) {
        for host in self.hosts.values_mut() {
            host.process = None;
            host.shards.iter_mut().for_each(|shard| shard.is_gated = false);
        }
    }

    /// Says whether all requests of a standby to its source fail.
    pub fn set_source_away(&mut self, is_away: bool) {
        self.succession().is_source_away = is_away;
    }

    /// Ends all brokers for good. Their requests to the bucket may still arrive.
    pub fn destroy(&mut self) {
        self.brokers().into_iter().for_each(|at| self.stop(at, u64::MAX));
        self.lull(u64::MAX - self.now);
    }

    /// The role that the controller reports.
    pub fn archive_role(&self) -> Option<Role> {
        Some(self.archive_status()?.role)
    }

    /// Returns true once a standby has committed the metadata of its predecessor.
    pub fn is_promoted(&self) -> bool {
        self.oracle().metadata().recovery.is_some()
    }

    /// Bytes that the brokers have read from buckets.
    pub fn bucket_read_bytes(&mut self) -> u64 {
        self.archiving().read_bytes
    }

    /// Requests that the brokers have made to buckets.
    pub fn bucket_requests(&mut self) -> u64 {
        self.archiving().requests
    }

    /// Simulates `ms` of a standby with faults, and lets its predecessor keep up without new ones.
    pub fn run_beside(&mut self, predecessor: &mut World, ms: u64, faults: Faults) {
        let end = self.now + ms;
        while self.now < end {
            predecessor.run((self.now + TURN_MS).saturating_sub(predecessor.now), Faults::None);
            self.succession().ancestry.learn(predecessor.oracle());
            self.run(TURN_MS, faults);
        }
    }

    /// Ends the faults of a standby, and waits for its promotion.
    pub fn await_promotion(&mut self, predecessor: &mut World) {
        self.heal_bucket();
        let deadline = self.now + PROMOTED_WITHIN_MS;
        let mut correction = Some(self.now + CLOCKS_CORRECTED_AFTER_MS);
        while !self.is_promoted() {
            if correction.take_if(|at| self.now >= *at && self.has_wrong_time()).is_some() {
                self.set_all_clocks();
            }

            let failure = self.archiving().failures.last().cloned();
            if matches!(failure, Some((_, ArchiveError::Refused(_)))) {
                self.accept_old_exact_point();
            }
            assert!(self.now < deadline, "it is not promoted; the last failure is {failure:?}");
            self.heal();
            self.run_beside(predecessor, 100, Faults::None);
        }
    }

    /// An administrator names the point that `exact` refuses to choose.
    fn accept_old_exact_point(&mut self) {
        let status = self.archive_status().filter(|at| at.message.contains("newest exact point"));
        if let Some(exact) = status.and_then(|status| status.newest_exact) {
            self.count("promotion of an old exact point");
            self.succession().promotion = Some(Promotion::Point(exact.number));
            self.replace_archivers();
        }
    }
}

/// Clients.
impl World {
    /// Moves the clients of a demoted cluster here, with all that they were told.
    pub fn take_clients(&mut self, predecessor: &mut World) {
        self.find_topic(predecessor);
        self.history = predecessor.history.clone();
        self.producers = std::mem::take(&mut predecessor.producers);
        predecessor.tickets.retain(|_, (_, asked)| !matches!(asked, Asked::Publish(_)));

        self.transactors = predecessor.transactors.take();
        self.transactors.iter_mut().for_each(|all| all.restart());
    }

    /// Starts new clients after a loss. They expect each record that the point has.
    pub fn start_clients(&mut self, predecessor: &mut World) {
        self.find_topic(predecessor);
        for (partition, group) in (0..).zip(self.groups.clone()) {
            let batches = self.oracle().decided(group, 0).iter().map(|at| &at.batch);
            let records = batches.filter_map(|at| Some((at.base_offset, self.value_in(&at.data)?)));
            for (offset, value) in Vec::from_iter(records) {
                self.history.push(Event::Offered { producer: u64::MAX, value });
                self.history.push(Event::Acked { value, at: RecordPosition { partition, offset } });
            }
        }

        let first_id = self.oracle().metadata().next_producer_id;
        let lost_id = predecessor.oracle().metadata().next_producer_id;
        assert!(first_id >= lost_id, "the producer id {first_id} is given out twice");
        let count = predecessor.producers.len() as u32;
        let producer = |at: u32| Producer::new(first_id + u64::from(at), at % PARTITIONS);
        self.producers = (0..count).map(producer).collect();
        if let Some(controller) = self.controller() {
            self.propose(controller, Asked::Administer, CommandKind::AllocateProducers(count));
        }

        // An inexact point may have a transaction in part.
        if self.archived_points()[0].is_exact() {
            self.transactors = predecessor.transactors.take();
            self.transactors.iter_mut().for_each(|all| all.restart_after_loss());
        }
    }

    fn find_topic(&mut self, predecessor: &World) {
        let groups = &self.oracle().metadata().topics[TOPIC].groups;
        self.groups = groups.iter().copied().map(RaftGroupId).collect();
        assert_eq!(self.groups, predecessor.groups, "the topic has other partitions");
        self.next_value = predecessor.next_value;
    }
}
