//! Faults, and an administrator who drains and replaces brokers at the same time.

use crate::World;
use crate::host::ROUND_MS_MAX;
use crate::host::{GONE, Host};
use crate::state::{Asked, Faults, Joining, Weather};
use std::sync::Arc;
use weir_core::effects::DiskSpace;
use weir_core::features::LEVEL_MAX;
use weir_core::hash::mix;
use weir_core::ids::{BrokerId, METADATA_GROUP, ReplicaId};
use weir_core::machine::metadata::command::{Command, CommandKind, SetPhase};
use weir_core::machine::metadata::plan::replace_replica;
use weir_core::machine::metadata::state::{Broker, Phase};
use weir_core::node::replacement::JoinRefusal;
use weir_core::storage::Store as _;
use weir_store::mem::MemStore;

/// Age from which other brokers know a newer mark than that of a copy, ms.
const OLD_COPY_MS: u64 = 2_000;

impl World {
    pub(crate) fn break_something(&mut self, faults: Faults) {
        match faults {
            Faults::None => {}
            Faults::Crashes => self.break_network_or_process(),
            Faults::All => {
                self.break_network_or_process();
                self.break_disk_or_members();
            }
        }
        if faults != Faults::None {
            self.change_versions();
            self.change_policies();
            self.break_shard_or_stream();
            self.break_archive();
        }
    }

    pub(crate) fn count(&mut self, fault: &'static str) {
        *self.faults.entry(fault).or_default() += 1;
        let id = fault.bytes().fold(0, |hash, byte| mix(hash ^ u64::from(byte)));
        self.note(&[id]);
    }

    pub(crate) fn any(&mut self) -> BrokerId {
        let ids = self.brokers();
        self.dice.pick(&ids).expect("there are hosts")
    }

    fn break_network_or_process(&mut self) {
        match self.dice.roll(1_500) {
            0..=3 => {
                self.count("crash");
                let victim = self.any();
                self.crash(victim);
            }
            4 => {
                self.count("power loss of all");
                let all: Vec<BrokerId> = self.hosts.keys().copied().collect();
                all.into_iter().for_each(|id| self.crash(id));
            }
            5..=9 => {
                // Half of the cuts are in one direction.
                self.count("cut");
                let pair = (self.any(), self.any());
                self.cut.insert(pair);
                if self.dice.chance(50) {
                    self.cut.insert((pair.1, pair.0));
                }
            }
            10..=14 => self.cut.clear(),
            15 => self.bridge(),
            16..=17 => {
                self.count("loss, duplication, reordering");
                self.weather.loss_percent = self.dice.roll(30);
            }
            18..=20 => {
                let pair = (self.any(), self.any());
                self.lose_contact(pair.0, pair.1);
            }
            21..=22 => {
                self.count("pause");
                let (victim, ms) = (self.any(), 200 + self.dice.roll(5_000));
                let until = self.now + ms;
                self.hosts.get_mut(&victim).expect("a host").paused_until = until;
            }
            23..=24 => {
                self.count("lull");
                self.lull_until = self.now + 500 + self.dice.roll(2_500);
            }
            25 if self.dice.chance(25) => {
                let (victim, ms) = (self.any(), self.dice.roll(5_000));
                self.isolate_metadata(victim, ms);
            }
            _ => {}
        }
    }

    /// Divides the cluster into two sides that are connected only to one broker in between.
    pub fn bridge(&mut self) {
        self.count("bridge");
        let ids: Vec<BrokerId> = self.hosts.keys().copied().collect();
        let turn = self.dice.roll(ids.len() as u64) as usize;
        let middle = ids.len() / 2;
        for a in 0..middle {
            for b in middle + 1..ids.len() {
                let pair = (ids[(a + turn) % ids.len()], ids[(b + turn) % ids.len()]);
                self.cut.insert(pair);
                self.cut.insert((pair.1, pair.0));
            }
        }
    }

    fn break_disk_or_members(&mut self) {
        let victim = self.any();
        let (length, clock) = (self.dice.roll(4_000), self.dice.roll(3) as i64 - 1);
        let until = self.now + length;
        let roll = self.dice.roll(4_000);
        let host = self.hosts.get_mut(&victim).expect("a host");
        match roll {
            0..=1 => {
                host.slow_until = until;
                self.count("slow disk");
            }
            2..=3 => {
                host.failing = true;
                self.count("failed sync");
            }
            4..=5 => {
                host.full_until = until;
                self.count("full disk");
            }
            6..=7 => {
                // It takes effect at the next start: a running process uses the monotonic clock.
                host.wall_off = clock * 3_600_000;
                self.count("clock jump");
            }
            68..=71 => {
                host.low_until = until;
                host.low =
                    [DiskSpace::Low, DiskSpace::Full, DiskSpace::Spent, DiskSpace::Exhausted]
                        [roll as usize - 68];
                self.count("nearly full disk");
            }
            72..=91 => {
                self.copy_volume(victim);
                self.count("copy of a volume");
            }
            132..=133 => {
                self.stall_disks(length);
                self.count("stall of all disks");
            }
            92..=131 if self.is_well() && self.has_old_copy(victim) => self.roll_back(victim),
            8..=27 if self.is_well() => self.lose_volume(victim),
            28..=47 if self.is_well() => self.flip_bit(victim),
            48..=67 if self.is_well() => self.drain(victim),
            134..=143 if self.is_well() && !self.groups.is_empty() => self.damage_and_disturb(),
            144..=151 => self.lose_zone(victim, length),
            _ => {}
        }
    }

    /// Damages all replicas, and adds what needs their entries or could delete the last good copy.
    pub fn damage_and_disturb(&mut self) {
        self.damage_all_replicas();
        let victim = self.any();
        match self.dice.roll(5) {
            0 => self.brokers().into_iter().for_each(|id| self.crash(id)),
            1 => self.brokers().into_iter().for_each(|id| self.break_offset_index(id)),
            2 => self.drain(victim),
            3 => self.lose_zone(victim, 5_000),
            _ => {}
        }
    }

    /// Stops all brokers in the zone of this one for `ms`, if it has a zone.
    fn lose_zone(&mut self, of: BrokerId, ms: u64) {
        let Some(meta) = self.metadata() else { return };
        let zone = |id| meta.broker(id).map(|broker| &broker.rack).filter(|rack| !rack.is_empty());
        if zone(of).is_some() {
            self.count("lost zone");
            let lost = self.brokers().into_iter().filter(|id| zone(*id) == zone(of));
            lost.for_each(|id| self.stop(id, ms));
        }
    }

    /// Loses all acknowledgements of entries from one broker, but no rejections, until
    /// [`World::heal`].
    pub fn lose_acks_of(&mut self, broker: BrokerId) {
        self.weather.no_acks_of = Some(broker);
    }

    /// Makes a broker's disk low on space until [`World::heal`].
    pub fn lower_disk_space(&mut self, at: BrokerId) {
        let host = self.hosts.get_mut(&at).expect("a host");
        (host.low_until, host.low) = (u64::MAX, DiskSpace::Low);
    }

    /// Gives a broker's disk a size, in bytes of log.
    pub fn resize_disk(&mut self, at: BrokerId, bytes: u64) {
        self.hosts.get_mut(&at).expect("a host").capacity = Some(bytes);
    }

    /// Suspends a broker's process for `ms`.
    pub fn pause(&mut self, at: BrokerId, ms: u64) {
        self.hosts.get_mut(&at).expect("a host").paused_until = self.now + ms;
    }

    /// Cuts the connection from one broker to another, in this direction only.
    pub fn cut(&mut self, from: BrokerId, to: BrokerId) {
        self.cut.insert((from, to));
    }

    /// Ends all faults of network, disks and processes.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.weather = Weather::default();
        self.lull_until = 0;
        let now = self.now;
        for host in self.hosts.values_mut() {
            host.restart_at = host.restart_at.min(now);
            host.paused_until = host.paused_until.min(now);
            host.full_until = 0;
            host.low_until = 0;
            host.slow_until = 0;
            host.stalled_until = 0;
            host.slow_handoffs_until = 0;
            host.held_stream = None;
            host.shards.iter_mut().for_each(|shard| shard.heal(now + ROUND_MS_MAX));
            host.failing = false;
        }
    }

    /// Reports a broken connection to a broker. The other end may still run.
    pub fn lose_contact(&mut self, at: BrokerId, with: BrokerId) {
        if let Some(host) = self.hosts.get_mut(&at) {
            host.inputs().for_each(|node| node.lost_contact(with));
        }
    }

    /// Ends a broker's process. Writes that were not synced may be lost.
    pub fn crash(&mut self, id: BrokerId) {
        let was_running = self.hosts[&id].node().is_some();
        self.power_off(id);
        if !was_running {
            return;
        }

        // The end of a process breaks its connections; a power loss of its machine does not.
        let others: Vec<BrokerId> = self.hosts.keys().copied().filter(|b| *b != id).collect();
        for other in others {
            if self.dice.chance(50) {
                self.lose_contact(other, id);
            }
        }
    }

    /// The same, but no other broker sees a connection end.
    pub(crate) fn power_off(&mut self, id: BrokerId) {
        let down_ms = 50 + self.dice.roll(3_000);
        let now = self.now;
        let keep = self.dice.roll(4) as usize;
        let host = self.hosts.get_mut(&id).expect("a host");
        if host.node().is_none() {
            return;
        }

        if host.replicas().any(|g| g.is_leader() && g.is_asleep()) {
            *self.faults.entry("crash of a leader whose group sleeps").or_default() += 1;
        }

        // The first of the writes that were not synced may have reached the disk.
        host.store.crash(if keep == 3 { usize::MAX } else { keep });
        host.shards.clear();
        host.process = None;
        host.greetings.clear();
        host.failing = false;
        host.restart_at = now + down_ms;
        let lost: Vec<Asked> = self
            .tickets
            .extract_if(.., |_, (broker, _)| *broker == id)
            .map(|(_, (_, asked))| asked)
            .collect();
        lost.into_iter().for_each(|asked| self.unanswered(asked));
    }

    /// Replaces a broker's replica of the metadata group that was reported as damaged, but can be
    /// read again.
    pub fn replace_metadata_replica(&mut self, at: BrokerId) {
        let Some(controller) = self.controller() else { return };
        let meta = self.hosts[&controller].node().expect("it leads").metadata().clone();
        let assignment = meta.assignment(METADATA_GROUP).expect("there is one");
        let replica = assignment.replica_on(at).map(|r| ReplicaId(r.id));
        let Some(change) = replica.and_then(|r| replace_replica(METADATA_GROUP, assignment, r))
        else {
            return;
        };
        self.injured = true;
        self.propose(controller, Asked::Administer, change);
    }

    /// Loses a broker's disk. A broker with an empty disk joins under its name.
    pub fn lose_volume(&mut self, at: BrokerId) {
        self.count("lost volume");
        self.injured = true;
        self.crash(at);
        let again_at = self.now + self.dice.roll(3_000);
        let host = self.hosts.get_mut(&at).expect("a host");
        host.store = Arc::default();
        let name = std::mem::replace(&mut host.name, GONE.to_owned());
        self.joining.push(Joining { name, asked: 0, again_at, old: Some(at) });
    }

    /// Copies the synced data of a broker's disk.
    pub fn copy_volume(&mut self, at: BrokerId) {
        let host = self.hosts.get_mut(&at).expect("a host");
        host.copy = Some((self.now, Arc::new(host.store.copy())));
    }

    /// Returns true if a broker has written marks after the copy of its disk was made. Only then
    /// can the others detect the copy.
    pub(crate) fn has_old_copy(&self, at: BrokerId) -> bool {
        let host = &self.hosts[&at];
        let own = |store: &MemStore| {
            let known = store.incarnations().expect("memory");
            known.into_iter().find(|(b, _)| *b == at).map(|(_, incarnation)| incarnation)
        };
        host.copy.as_ref().is_some_and(|(made, copy)| {
            made + OLD_COPY_MS <= self.now && own(copy) < own(&host.store)
        })
    }

    /// Replaces a broker's disk by the older copy.
    pub fn roll_back(&mut self, at: BrokerId) {
        self.count("rolled-back volume");
        self.injured = true;
        self.crash(at);
        let host = self.hosts.get_mut(&at).expect("a host");
        host.store = host.copy.take().expect("it was copied").1;
    }

    /// Restarts a broker whose volume was rolled back with an empty disk.
    pub(crate) fn start_without_data(&mut self, at: BrokerId) {
        *self.faults.entry("start without data").or_default() += 1;
        self.injured = true;
        self.crash(at);
        let again_at = self.now;
        let host = self.hosts.get_mut(&at).expect("a host");
        host.store = Arc::default();
        let name = std::mem::replace(&mut host.name, GONE.to_owned());
        self.joining.push(Joining { name, asked: 0, again_at, old: Some(at) });
    }

    /// Ends a broker's process, and starts it again after `ms`.
    pub fn stop(&mut self, at: BrokerId, ms: u64) {
        self.crash(at);
        self.hosts.get_mut(&at).expect("a host").restart_at = self.now.saturating_add(ms);
    }

    /// Starts a broker that was stopped.
    pub fn start_again(&mut self, at: BrokerId) {
        self.hosts.get_mut(&at).expect("a host").restart_at = self.now;
    }

    /// Sets the error of a broker's wall clock, ms, from its next start on.
    pub fn set_clock(&mut self, at: BrokerId, off_ms: i64) {
        self.hosts.get_mut(&at).expect("a host").wall_off = off_ms;
    }

    /// Slows a broker's disk to up to half a second for each round, until [`World::heal`].
    pub fn slow_disk(&mut self, at: BrokerId) {
        self.hosts.get_mut(&at).expect("a host").slow_until = u64::MAX;
    }

    /// A broker's disk finishes no further write, until [`World::heal`].
    pub fn hang_disk(&mut self, at: BrokerId) {
        self.hosts.get_mut(&at).expect("a host").stalled_until = u64::MAX;
    }

    /// No disk finishes a write that begins in the next `ms`, as if all used one storage system.
    pub fn stall_disks(&mut self, ms: u64) {
        let until = self.now + ms;
        self.hosts.values_mut().for_each(|host| host.stalled_until = until);
    }

    /// An administrator drains a broker if enough others are left.
    pub fn drain(&mut self, broker: BrokerId) {
        let spare = self.brokers().len() > 3;
        let Some(controller) = self.controller().filter(|_| spare && self.draining.is_none())
        else {
            return;
        };
        self.count("drained broker");
        self.draining = Some(broker);
        self.propose_drain(controller, broker);
    }

    fn propose_drain(&mut self, controller: BrokerId, broker: BrokerId) {
        let phase = SetPhase { broker: broker.0, phase: Phase::Draining.into(), removed: false };
        self.propose(controller, Asked::Drain, CommandKind::SetPhase(phase));
    }

    /// A drain was refused because a topic needs the broker.
    pub(crate) fn drain_refused(&mut self) {
        self.count("refused drain");
        self.draining = None;
    }

    pub(crate) fn propose(&mut self, at: BrokerId, asked: Asked, command: impl Into<Command>) {
        let ticket = self.ticket(at, asked);
        if let Some(node) = self.node(at) {
            node.command(ticket, &command.into());
        }
        self.pump(at);
    }

    /// Adds brokers for those that were lost, and removes drained ones.
    pub(crate) fn administer(&mut self) {
        if self.joining.is_empty() && self.draining.is_none() && !self.injured {
            return;
        }
        let Some(controller) = self.controller() else { return };
        let meta = self.hosts[&controller].node().expect("it leads").metadata().clone();
        if let Some(drained) = self.draining {
            let phase = meta.broker(drained).map(|b| b.phase());
            if phase.is_none() && self.hosts.contains_key(&drained) {
                // The broker was removed: its process ends, and another one joins.
                self.crash(drained);
                self.hosts.remove(&drained);
                self.draining = None;
                let name = format!("b-{}-after", drained.0);
                self.joining.push(Joining { name, asked: 0, again_at: self.now, old: None });
            } else if phase == Some(Phase::Active) && self.dice.chance(1) {
                self.propose_drain(controller, drained); // the command was lost
            }
        }
        for at in 0..self.joining.len() {
            if self.joining[at].again_at > self.now {
                continue;
            }
            self.joining[at].again_at = self.now + 1_000;
            self.joining[at].asked += 1;
            let Joining { name, asked, .. } = &self.joining[at];
            let feature_level_max = LEVEL_MAX.stored();
            let broker = Broker { name: name.clone(), feature_level_max, ..Default::default() };
            let known = meta.broker_named(name);
            let checked = self.hosts[&controller].node().map(|node| node.check_join(name));
            let asked = Asked::Join(name.clone(), *asked);
            match known {
                None => self.propose(controller, Asked::Administer, CommandKind::Expect(broker)),
                Some(_) if checked == Some(Ok(())) => {
                    self.propose(controller, asked, CommandKind::Register(broker))
                }
                // A change takes moments, and a real broker asks again after this time.
                Some(_) if checked == Some(Err(JoinRefusal::Changing)) => {
                    self.joining[at].again_at = self.now + 200;
                }
                Some(_) => {}
            }
        }
        if self.injured && self.joining.is_empty() && self.is_whole() {
            self.injured = false;
        }
    }

    /// A volume may return after an empty disk has taken its name. The other brokers refuse its id
    /// then, so that it starts again without data.
    pub(crate) fn restart_disowned(&mut self) {
        let Some(meta) = self.metadata() else { return };
        for id in self.brokers() {
            let host = &self.hosts[&id];
            let has_successor = meta.broker_named(&host.name).is_some_and(|named| named.id > id.0);
            if has_successor && host.node().is_some() {
                self.start_without_data(id);
            }
        }
    }

    /// Starts a broker that has received its id.
    pub(crate) fn joined(&mut self, name: &str, asked: u32, id: BrokerId) {
        let Some(at) = self.joining.iter().position(|j| j.name == name && j.asked == asked) else {
            return;
        };
        let joining = self.joining.remove(at);
        if let Some(old) = joining.old {
            self.hosts.remove(&old);
        }
        let drift = self.dice.roll(41) as i64 - 20;
        self.hosts.insert(id, Host::new(name.to_owned(), drift));
    }

    /// Returns true if no broker is lost, drained or joining, and every replica has the whole log.
    fn is_well(&self) -> bool {
        !self.injured && self.joining.is_empty() && self.draining.is_none() && self.is_whole()
    }
}
