//! A generator of mistakes. A person makes one or two, an ordinary failure follows each, and much
//! later the person undoes what can be undone. No step is written for a certain fault.
//!
//! | check | where |
//! |---|---|
//! | Weir destroys nothing, and fills no disk. | [`World::check`]; nobody puts back what a disk still had |
//! | Undoing is enough. | [`World::settle`], [`World::await_whole_archive`] |
//! | Weir tells the truth. | [`World::check_reports`] |

use crate::archive::{Bucket, LostObjects, Request};
use crate::host::Host;
use crate::state::Asked;
use crate::{Faults, TOPIC, World};
use std::sync::Arc;
use weir_core::effects::DiskSpace;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind, SetPhase};
use weir_core::machine::metadata::state::{Broker, Phase, TopicSpec};
use weir_store::mem::MemStore;

/// Longer than every timer of the simulated limits, ms.
const UNNOTICED_MS: u64 = 20_000;
/// Time between two looks of the person, ms.
const LOOK_MS: u64 = 200;
/// A disk that no schedule fills.
const LARGE_DISK_BYTES: u64 = 1 << 40;

/// What a person gets wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mistake {
    /// One or two brokers start without their volumes.
    UnmountedVolumes,
    /// A broker starts with an old copy of its volume.
    OldVolume,
    /// Most brokers are in one zone.
    UnevenZones,
    /// The topic gets any number of replicas.
    Replicas,
    /// Any number of brokers is drained.
    Drain,
    /// The disks have little space left.
    SmallDisks,
    /// Records may leave the disks at once.
    ShortLocalRetention,
    /// All objects are deleted.
    EmptiedBucket,
    /// The URL leads to an earlier copy of the bucket.
    OlderBucket,
    /// The URL leads to the archive of another cluster.
    ForeignBucket,
    /// Some objects are deleted.
    DeletedObjects,
    /// The bucket has reached its quota.
    FullBucket,
    /// The credentials lack the right for one kind of request.
    MissingRight,
}

impl Mistake {
    /// Those that need no archive.
    pub const OF_BROKERS: &[Self] = &[
        Self::UnmountedVolumes,
        Self::OldVolume,
        Self::UnevenZones,
        Self::Replicas,
        Self::Drain,
        Self::SmallDisks,
    ];
    /// Those of a cluster with an archive.
    pub const WITH_ARCHIVE: &[Self] = &[
        Self::UnmountedVolumes,
        Self::OldVolume,
        Self::Replicas,
        Self::Drain,
        Self::ShortLocalRetention,
        Self::EmptiedBucket,
        Self::OlderBucket,
        Self::ForeignBucket,
        Self::DeletedObjects,
        Self::FullBucket,
        Self::MissingRight,
    ];
}

/// What the person has to undo.
#[derive(Default)]
struct Undo {
    /// With the name of each broker.
    volumes: Vec<(BrokerId, String, Arc<MemStore>)>,
    drained: Vec<BrokerId>,
    has_small_disks: bool,
    objects: Vec<LostObjects>,
    /// The bucket of another cluster, and the own one.
    exchanged: Option<(Bucket, Bucket)>,
}

/// A schedule.
impl World {
    /// Makes mistakes in a healthy cluster, undoes them, and checks the result.
    pub fn err(&mut self, mistakes: &[Mistake]) {
        let mut undo = Undo::default();
        for mistake in mistakes {
            self.make(*mistake, &mut undo);
            let ms = self.dice.roll(3_000);
            self.pass(ms, Faults::None, &undo);
            self.fail_ordinarily();
        }

        let faults = if self.dice.chance(50) { Faults::Crashes } else { Faults::None };
        self.pass(UNNOTICED_MS, faults, &undo);
        self.become_quiet(&undo);
        self.check_reports(&undo);

        self.undo(undo);
        self.finish();
        if self.archiving.is_some() {
            self.await_whole_archive();
        }
    }

    fn make(&mut self, mistake: Mistake, undo: &mut Undo) {
        match mistake {
            // The other cluster's objects stay, so that their check is exact.
            Mistake::EmptiedBucket | Mistake::DeletedObjects | Mistake::OlderBucket
                if undo.exchanged.is_some() => {}
            Mistake::UnmountedVolumes => self.unmount_volumes(undo),
            Mistake::OldVolume => self.mount_old_volume(undo),
            Mistake::UnevenZones => self.choose_zones(undo),
            Mistake::Replicas => {
                let replicas = 1 + self.dice.roll(5) as u32;
                self.change_topic(undo, |spec| spec.replicas = replicas);
            }
            Mistake::Drain => self.drain_some(undo),
            Mistake::SmallDisks => self.shrink_disks(undo),
            Mistake::ShortLocalRetention => {
                self.change_topic(undo, |spec| spec.local_retention_bytes = 1);
            }
            Mistake::EmptiedBucket => undo.objects.push(self.delete_objects(100)),
            Mistake::DeletedObjects => undo.objects.push(self.delete_objects(20)),
            Mistake::OlderBucket => {
                let copy = self.bucket().copy();
                let ms = 1_000 + self.dice.roll(5_000);
                self.pass(ms, Faults::None, undo);
                undo.objects.push(self.replace_objects(&copy));
            }
            Mistake::ForeignBucket => undo.exchanged = Some(self.use_foreign_bucket()),
            Mistake::FullBucket => self.fill_bucket(),
            Mistake::MissingRight => {
                let request = self.dice.pick(&Request::ALL).expect("there are some");
                self.refuse_requests(request);
            }
        }
    }

    fn fail_ordinarily(&mut self) {
        let (victim, ms) = (self.any(), self.dice.roll(8_000));
        match self.dice.roll(5) {
            0 => self.crash(victim),
            1 => self.pause(victim, ms),
            2 | 3 => self.brokers().into_iter().for_each(|id| self.power_off(id)),
            _ => {}
        }
    }

    /// Lets time pass. The person stops the brokers that have left the cluster.
    fn pass(&mut self, ms: u64, faults: Faults, undo: &Undo) {
        let end = self.now + ms;
        while self.now < end {
            if undo.has_small_disks {
                self.lull(2 * LOOK_MS);
            }
            self.run(LOOK_MS.min(end - self.now), faults);

            for (id, host) in self.hosts.iter().filter(|_| undo.has_small_disks) {
                assert_eq!(host.disk_space(self.now), DiskSpace::Available, "broker {id}");
            }
            for &id in &undo.drained {
                // A deposed controller may not know that the broker has joined.
                let has_left = self
                    .metadata()
                    .is_some_and(|meta| id.0 <= meta.last_id && meta.broker(id).is_none());
                if has_left && self.brokers().contains(&id) {
                    self.count("removed broker");
                    self.crash(id);
                    self.hosts.remove(&id);
                }
            }
        }
    }

    /// Repeats a step whenever the cluster has a controller. Returns false if the person gives up.
    fn insist(&mut self, ms: u64, undo: &Undo, mut is_done: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.now + ms;
        while self.metadata().is_none() || !is_done(self) {
            if self.now >= end {
                return false;
            }
            self.pass(LOOK_MS, Faults::None, undo);
        }
        true
    }

    /// Ends the ordinary faults, and lets the requests to join that are under way end.
    fn become_quiet(&mut self, undo: &Undo) {
        self.joining.iter_mut().for_each(|joining| joining.again_at = self.now + 16_000);
        self.heal();
        if self.archiving.is_some() {
            self.calm_bucket();
        }
        self.pass(15_000, Faults::None, undo);
    }

    /// A move that waits says for what, and an archive is current only if it could restore.
    fn check_reports(&mut self, undo: &Undo) {
        if self.archiving.is_some() {
            return self.check_archive_state();
        }

        let moves = self.balance_status().map(|status| status.moves).unwrap_or_default();
        for change in moves.into_iter().filter(|_| undo.has_small_disks) {
            assert!(change.obstacle.is_some(), "{change:?}");
            self.count("move without space");
        }
    }

    fn undo(&mut self, mut undo: Undo) {
        // A broker that has got a new id keeps its new data.
        for (at, name, store) in std::mem::take(&mut undo.volumes).into_iter().rev() {
            let has_id = self.metadata().is_none_or(|meta| {
                meta.broker(at).is_some_and(|broker| broker.phase() != Phase::Lost)
            });
            if has_id && self.hosts.contains_key(&at) {
                self.crash(at);
                let host = self.hosts.get_mut(&at).expect("a host");
                host.name.clone_from(&name);
                host.store = store;
                self.joining.retain(|joining| joining.name != name);
                self.count("returned volume");
            }
        }

        if std::mem::take(&mut undo.has_small_disks) {
            self.hosts.values_mut().for_each(|host| host.capacity = Some(LARGE_DISK_BYTES));
        }
        if self.archiving.is_some() {
            self.heal_bucket();
        }
        if let Some((foreign, own)) = &undo.exchanged {
            self.leave_foreign_bucket(foreign, own);
        }
        for objects in undo.objects.iter().rev() {
            self.put_back(objects);
        }

        self.heal();
        let has_ended = self.insist(6 * UNNOTICED_MS, &undo, |world| {
            undo.drained.iter().for_each(|id| world.set_phase(*id, Phase::Active));
            world.pass(1_000, Faults::None, &undo);
            let meta = world.metadata();
            meta.is_some_and(|meta| meta.brokers.values().all(|at| at.phase() != Phase::Draining))
        });
        assert!(has_ended, "the drains cannot be cancelled: {}", self.describe());

        self.pass(LOOK_MS, Faults::None, &undo);
        let replicas = self.brokers().len().min(3) as u32;
        self.change_topic(&undo, |spec| spec.replicas = replicas);
    }
}

/// Single mistakes.
impl World {
    fn unmount_volumes(&mut self, undo: &mut Undo) {
        for _ in 0..=self.dice.roll(2) {
            let at = self.any();
            if self.brokers().len() > 1 {
                self.crash(at);
                undo.volumes.push((
                    at,
                    self.hosts[&at].name.clone(),
                    self.hosts[&at].store.clone(),
                ));
                self.lose_volume(at);
            }
        }
    }

    fn mount_old_volume(&mut self, undo: &mut Undo) {
        let at = self.any();
        self.copy_volume(at);
        let ms = 3_000 + self.dice.roll(5_000);
        self.pass(ms, Faults::None, undo);

        // A single broker has nobody who could notice it.
        let brokers = self.brokers();
        if brokers.len() > 1 && brokers.contains(&at) && self.has_old_copy(at) {
            self.crash(at);
            undo.volumes.push((at, self.hosts[&at].name.clone(), self.hosts[&at].store.clone()));
            self.roll_back(at);
        }
    }

    fn choose_zones(&mut self, undo: &Undo) {
        for id in self.brokers() {
            let rack = self.dice.pick(&["a", "a", "a", "b", "c"]).expect("there are some");
            self.insist(2_000, undo, |world| {
                let present = world.metadata().and_then(|meta| meta.broker(id).cloned());
                let Some(present) = present.filter(|broker| broker.rack != rack) else {
                    return true;
                };
                if let Some(controller) = world.controller() {
                    let broker = Broker { rack: rack.to_owned(), ..present };
                    world.propose(controller, Asked::Administer, CommandKind::UpdateBroker(broker));
                }
                false
            });
        }
    }

    /// The person waits for the change, unless it is refused.
    fn change_topic(&mut self, undo: &Undo, change: impl Fn(&mut TopicSpec)) {
        self.insist(5_000, undo, |world| {
            let present = world.metadata().expect("it has a controller").topics[TOPIC].spec.clone();
            let mut spec = present.clone();
            change(&mut spec);

            let is_done = spec == present;
            if let Some(controller) = world.controller().filter(|_| !is_done) {
                let topic = ApplyTopic { name: TOPIC.into(), spec, ..Default::default() };
                world.propose(controller, Asked::Administer, CommandKind::ApplyTopic(topic));
            }
            is_done
        });
    }

    /// The person waits for the end, or changes their mind at once.
    fn drain_some(&mut self, undo: &mut Undo) {
        let mut leaving = self.brokers();
        let staying = 1 + self.dice.roll(leaving.len().max(2) as u64 - 1);
        for _ in 0..staying {
            leaving.remove(self.dice.roll(leaving.len() as u64) as usize);
        }
        undo.drained.extend(&leaving);

        let is_impatient = self.dice.chance(30);
        let patience_ms = if is_impatient { self.dice.roll(600) } else { UNNOTICED_MS };
        self.insist(patience_ms, undo, |world| {
            let remaining =
                Vec::from_iter(leaving.iter().filter(|id| world.hosts.contains_key(id)));
            remaining.iter().for_each(|id| world.set_phase(**id, Phase::Draining));
            remaining.is_empty()
        });
        if is_impatient {
            leaving.into_iter().for_each(|id| self.set_phase(id, Phase::Active));
        }
    }

    /// Stops the load, and leaves each disk space for at most one and a half further replicas.
    fn shrink_disks(&mut self, undo: &mut Undo) {
        // The metadata grows with each move, so the partitions must be much larger.
        self.heal();
        self.pass(UNNOTICED_MS, Faults::None, undo);
        undo.has_small_disks = true;
        self.pass(1_000, Faults::None, undo);

        let replicas = self.hosts.values().flat_map(Host::replicas);
        let replica_bytes = replicas.map(|replica| replica.kept_bytes()).max().unwrap_or(0);
        for id in self.brokers() {
            let free = replica_bytes / 4 + self.dice.roll(replica_bytes * 5 / 4);
            let host = self.hosts.get_mut(&id).expect("a host");
            host.capacity = Some((host.kept_bytes() + free) * 10 / 9);
        }
        self.pass(2 * self.limits.balance.report_ms, Faults::None, undo);
    }

    fn set_phase(&mut self, BrokerId(broker): BrokerId, phase: Phase) {
        let change = SetPhase { broker, phase: phase.into(), removed: false };
        if let Some(controller) = self.controller() {
            self.propose(controller, Asked::Administer, CommandKind::SetPhase(change));
        }
    }
}
