//! A person makes a mistake, ordinary faults follow, and much later the person undoes what can be
//! undone. The cluster must then recover by itself, with every acknowledged record.

use crate::host::Host;
use crate::state::Asked;
use crate::{Faults, World};
use weir_core::balance::status::MoveObstacle;
use weir_core::effects::DiskSpace;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::command::{CommandKind, SetPhase};
use weir_core::machine::metadata::state::Phase;

/// Longer than every timer of the simulated limits, ms.
const UNNOTICED_MS: u64 = 20_000;
/// A disk that no schedule fills.
const LARGE_DISK_BYTES: u64 = 1 << 40;

/// What a person gets wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mistake {
    /// One or two brokers start without their volumes.
    UnmountedVolumes,
    /// Brokers are removed, and the power fails right afterwards.
    PowerLossAfterScaleDown,
    /// A broker is drained for a moment.
    CancelledDrain,
    /// A broker is drained, although the other disks lack the space.
    DrainWithoutSpace,
    /// A topic gets replicas for which the disks lack the space.
    ReplicasWithoutSpace,
}

impl Mistake {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::UnmountedVolumes,
        Self::PowerLossAfterScaleDown,
        Self::CancelledDrain,
        Self::DrainWithoutSpace,
        Self::ReplicasWithoutSpace,
    ];
}

impl World {
    /// Makes a mistake in a healthy cluster of five brokers, and undoes it.
    pub fn err(&mut self, mistake: Mistake) {
        match mistake {
            Mistake::UnmountedVolumes => self.unmount_volumes(),
            Mistake::PowerLossAfterScaleDown => self.scale_down_and_lose_power(),
            Mistake::CancelledDrain => self.drain_and_cancel(),
            Mistake::DrainWithoutSpace => self.drain_without_space(),
            Mistake::ReplicasWithoutSpace => self.add_replicas_without_space(),
        }
    }

    fn unmount_volumes(&mut self) {
        let mut volumes = Vec::new();
        for _ in 0..=self.dice.roll(2) {
            let at = self.any();
            self.crash(at);
            volumes.push((at, self.hosts[&at].name.clone(), self.hosts[&at].store.clone()));
            self.lose_volume(at);
        }
        self.run(UNNOTICED_MS, Faults::Crashes);

        // A broker that has got a new id keeps its new data.
        self.become_quiet();
        for (at, name, store) in volumes {
            let has_id = self.metadata().is_none_or(|meta| {
                meta.broker(at).is_some_and(|broker| broker.phase() == Phase::Active)
            });
            if has_id && let Some(host) = self.hosts.get_mut(&at) {
                host.name.clone_from(&name);
                host.store = store;
                self.joining.retain(|joining| joining.name != name);
                self.count("returned volume");
            }
        }
    }

    /// Ends the faults, and lets the requests to join that are under way end.
    fn become_quiet(&mut self) {
        self.joining.iter_mut().for_each(|joining| joining.again_at = self.now + 16_000);
        self.heal();
        self.run(15_000, Faults::None);
    }

    fn scale_down_and_lose_power(&mut self) {
        let left = [1, 3][self.dice.roll(2) as usize];
        self.repeat_until("fewer replicas", |world| {
            world.set_replicas(left);
            world.metadata().is_some_and(|m| m.topics.values().all(|t| t.spec.replicas <= left))
        });

        let leaving = self.brokers().split_off(left as usize);
        self.repeat_until("a scale-down", |world| {
            let meta = world.metadata().expect("it has a controller");
            for &id in &leaving {
                if meta.broker(id).is_some() {
                    world.set_phase(id, Phase::Draining);
                } else if world.hosts.contains_key(&id) {
                    world.crash(id);
                    world.hosts.remove(&id);
                }
            }
            world.hosts.len() == left as usize
        });

        let ms = self.dice.roll(3_000);
        self.run(ms, Faults::None);
        self.brokers().into_iter().for_each(|id| self.power_off(id));
    }

    fn drain_and_cancel(&mut self) {
        for _ in 0..4 {
            let broker = self.any();
            for phase in [Phase::Draining, Phase::Active] {
                self.set_phase(broker, phase);
                let ms = self.dice.roll(600);
                self.run(ms, Faults::Crashes);
            }
            if !self.keep(broker) {
                return;
            }
        }
    }

    /// Cancels the drain of a broker. Returns false if it is too late, and another one joins instead.
    fn keep(&mut self, broker: BrokerId) -> bool {
        self.heal();
        self.repeat_until("the end of a drain", |world| {
            world.set_phase(broker, Phase::Active);
            world.run(1_000, Faults::None);
            world.metadata().is_some_and(|meta| {
                meta.broker(broker).is_none_or(|known| known.phase() != Phase::Draining)
            })
        });

        let is_kept = self.metadata().is_some_and(|meta| meta.broker(broker).is_some());
        self.draining = (!is_kept).then_some(broker);
        is_kept
    }

    fn drain_without_space(&mut self) {
        self.shrink_disks();
        let broker = self.any();
        self.set_phase(broker, Phase::Draining);
        self.check_that_no_disk_fills();

        self.hosts.values_mut().for_each(|host| host.capacity = Some(LARGE_DISK_BYTES));
        self.keep(broker);
    }

    fn add_replicas_without_space(&mut self) {
        self.shrink_disks();
        self.set_replicas(5);
        self.check_that_no_disk_fills();

        self.set_replicas(3);
        self.run(2_000, Faults::None);
        self.hosts.values_mut().for_each(|host| host.capacity = Some(LARGE_DISK_BYTES));
    }

    /// Stops the load, and leaves each disk space for at most one and a half further replicas.
    fn shrink_disks(&mut self) {
        // The metadata grows with each move, so the partitions must be much larger.
        self.run(UNNOTICED_MS, Faults::None);
        self.lull(3 * UNNOTICED_MS);
        self.run(1_000, Faults::None);

        let replicas = self.hosts.values().flat_map(Host::replicas);
        let replica_bytes = replicas.map(|replica| replica.kept_bytes()).max().unwrap_or(0);
        for id in self.brokers() {
            let free = replica_bytes / 4 + self.dice.roll(replica_bytes * 5 / 4);
            let host = self.hosts.get_mut(&id).expect("a host");
            host.capacity = Some((host.kept_bytes() + free) * 10 / 9);
        }
        self.run(2 * self.limits.balance.report_ms, Faults::None);
    }

    /// What has served before keeps serving, and a move that waits says for what.
    fn check_that_no_disk_fills(&mut self) {
        for _ in 0..UNNOTICED_MS / 500 {
            self.run(500, Faults::None);
            for (id, host) in &self.hosts {
                assert_eq!(host.disk_space(self.now), DiskSpace::Available, "broker {id}");
            }
        }

        for change in self.balance_status().expect("it has a controller").moves {
            assert_eq!(change.obstacle, Some(MoveObstacle::NoTarget), "{change:?}");
            self.count("move without space");
        }
    }

    fn set_phase(&mut self, BrokerId(broker): BrokerId, phase: Phase) {
        let change = SetPhase { broker, phase: phase.into(), removed: false };
        if let Some(controller) = self.controller() {
            self.propose(controller, Asked::Administer, CommandKind::SetPhase(change));
        }
    }

    /// Repeats a step whenever the cluster has a controller.
    fn repeat_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let end = self.now + 6 * UNNOTICED_MS;
        while self.metadata().is_none() || !is_done(self) {
            assert!(self.now < end, "{what} takes too long");
            self.run(200, Faults::None);
        }
    }
}
