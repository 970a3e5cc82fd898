//! Runs the shards of a broker as the engine does: starts them, gives them turns, and carries out
//! their effects.

use crate::World;
use crate::host::{GONE, ROUND_MS_MAX};
use crate::points::delays;
use crate::shard::Shard;
use weir_core::effects::{Damage, DiskSpace, Effects, PeerMessage, Round};
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId};
use weir_core::limits::Limits;
use weir_core::node::Node;
use weir_core::node::incarnation::IdOrigin;
use weir_core::shards::FIRST_SHARD;
use weir_core::storage::{StoreError, WriteOp};

impl World {
    /// Starts a broker's process with the data on its disk.
    pub fn start(&mut self, id: BrokerId) {
        let seed = self.dice.roll(u64::MAX);
        let shards = self.shard_count.for_start(seed);
        let host = self.hosts.get_mut(&id).expect("a host");
        let limits = Limits { feature_level_max: host.supports, ..self.limits.clone() };
        let now = host.time(self.now);
        let origin =
            if host.starts == 0 { IdOrigin::ThisProcess } else { IdOrigin::EarlierProcess };
        let opened = Node::open_shards(id, origin, host.store.clone(), limits, seed, now, shards);
        let mut nodes = match opened {
            Err(StoreError::Unsupported(record)) => return self.too_old(id, &record),
            opened => opened.expect("memory does not fail"),
        };
        assert!(
            nodes.iter().all(|node| node.damaged().is_empty()) || self.injured,
            "broker {id} found damage: nothing was damaged"
        );

        // A founder has lost power before its first sync, or has a copy of its disk from then.
        let first = &mut nodes[FIRST_SHARD];
        if let Some(plan) = &host.plan
            && first.group(METADATA_GROUP).is_none()
            && !first.damaged().contains_key(&METADATA_GROUP)
        {
            first.create_metadata_replica(ReplicaId(id.0), Some(plan));
        }

        host.shards = nodes.into_iter().map(Shard::new).collect();
        host.starts += 1;
        self.policies.started(id);
        self.compaction.iter_mut().for_each(|cleaners| cleaners.started(id));
        self.paces.retain(|(at, _), _| *at != id);
    }

    /// The first shard of a running broker, for an input.
    pub(crate) fn node(&mut self, id: BrokerId) -> Option<&mut Node> {
        self.hosts.get_mut(&id)?.shards.first_mut().map(Shard::input)
    }

    /// The shard of a running broker to which a group belongs, for an input.
    pub(crate) fn owner(&mut self, id: BrokerId, group: RaftGroupId) -> Option<&mut Node> {
        let host = self.hosts.get_mut(&id)?;
        let shard = host.owner(group)?.shard();
        Some(host.shards[shard].input())
    }

    /// Lets time pass for a broker.
    pub(crate) fn step(&mut self, id: BrokerId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if host.paused_until > self.now {
            return;
        }
        let buffered = std::mem::take(&mut host.socket_buffers);
        if host.node().is_none() && host.restart_at <= self.now && host.name != GONE {
            self.start(id);
        }

        self.run_disks_and_clocks(id);
        self.compact(id);
        self.scrub(id);
        self.pump(id);
        buffered.into_iter().for_each(|frame| self.arrive(frame));
    }

    fn run_disks_and_clocks(&mut self, id: BrokerId) {
        let host = self.hosts.get_mut(&id).expect("a host");
        // No shard is always the first to write.
        let count = host.shards.len();
        for index in (0..count).map(|index| (index + self.now as usize) % count) {
            if host.shards[index].run_disk(&host.store, self.now, host.failing).is_err() {
                return self.crash(id);
            }
        }

        let space = host.disk_space(self.now);
        let now = host.time(self.now);
        let size = host.capacity.map(|all| (all, all.saturating_sub(host.kept_bytes())));
        let Some(first) = host.shards.first_mut() else { return };
        if let Some((capacity, free)) = size {
            first.node.set_disk_size(capacity, free);
        }
        first.node.set_disk(space, u64::MAX, first.node.stored_bytes());
        first.node.set_rewrite_space(if space < DiskSpace::Spent { u64::MAX } else { 0 });
        first.has_input |= std::mem::replace(&mut host.reported_space, space) != space;

        for shard in host.shards.iter_mut().filter(|shard| shard.runs(self.now)) {
            shard.node.tick(now);
            shard.has_input |= shard.wake_at_ms <= now.mono_ms;
        }
    }

    /// Gives turns to the shards of a broker until none has an input.
    pub(crate) fn pump(&mut self, id: BrokerId) {
        while let Some(host) = self.hosts.get_mut(&id)
            && let Some(index) = host.shards.iter_mut().position(|s| s.prepare_turn(self.now))
        {
            let shard = &mut host.shards[index];
            let mut effects = shard.node.take_effects();
            shard.has_input = false;
            shard.wake_at_ms = shard.node.next_tick_ms();
            if let Some(points) = &mut self.points {
                points.oracle.observe(&shard.node, effects.round.as_ref());
            }

            if let Some(record) = effects.fatal {
                return self.too_old(id, &record);
            }
            if let Some(round) = effects.round.take() {
                if host.full_until > self.now {
                    // The process ends before it acknowledges anything of this round.
                    return self.crash(id);
                }
                self.begin_round(id, index, round);
            }
            self.carry_out(id, index, effects);
        }
    }

    fn begin_round(&mut self, id: BrokerId, shard: usize, round: Round) {
        let ops = round.ops.iter().filter(|op| !is_of_lineage(op)).count();
        self.note(&[id.0, shard as u64, round.id, ops as u64, round.sync.into()]);
        self.work.rounds += 1;
        self.check_checkpoints(id, &round.ops);
        self.check_not_in_memory(id, &round.ops);
        self.check_ownership(id, shard, &round.ops);
        self.check_removals(id, &round.ops);

        let host = self.hosts.get_mut(&id).expect("a host");
        let pace = if host.slow_until > self.now { 500 } else { ROUND_MS_MAX };
        let round_ms = match self.stopwatch {
            Some(_) => delays::round_ms(self.dice.roll(u64::MAX)),
            None => self.dice.roll(pace),
        };
        let due = host.stalled_until.max(self.now + round_ms);
        // Otherwise later rounds of other shards overtake this one, and survive a crash without it.
        let writes_at_once = host.shards.len() == 1 || self.dice.chance(50);

        let shard = &mut host.shards[shard];
        shard.queue_round(round, due);
        if writes_at_once && shard.disk_stalled_until <= self.now {
            shard.write_ahead(&host.store);
        }
    }

    /// Carries out all effects but the round.
    fn carry_out(&mut self, id: BrokerId, shard: usize, effects: Effects) {
        for (to, handoff) in effects.handoffs {
            self.hand_off(id, shard, to, handoff);
        }

        for fetch in effects.fetches {
            self.fetched += 1;
            let due = self.now + 1 + self.dice.roll(self.read_ms);
            self.hosts.get_mut(&id).expect("a host").shards[shard].reads.push_back((due, fetch));
        }
        for read in effects.repair_reads {
            let due = self.now + 1 + self.dice.roll(self.read_ms);
            let host = self.hosts.get_mut(&id).expect("a host");
            host.shards[shard].repair_reads.push_back((due, read.run(&*host.store)));
        }
        for damage in effects.damage {
            match damage {
                Damage::Repaired { .. } => self.count("repaired entry"),
                Damage::Quarantined(_) => self.count("replaced replica"),
                _ => {}
            }
        }

        for (to, envelope) in effects.messages {
            self.post(id, shard, to, vec![PeerMessage::Raft(envelope)]);
        }
        for (to, asleep) in effects.asleep {
            self.slept += 1;
            self.post(id, shard, to, vec![PeerMessage::Asleep(vec![asleep])]);
        }
        for (to, mut message) in effects.direct {
            self.withhold_hash(id, to, &mut message);
            self.post(id, shard, to, vec![message]);
        }

        let mut frame = Vec::from_iter(effects.pulse.map(PeerMessage::Pulse));
        if !effects.announce.is_empty() || !effects.damaged_replicas.is_empty() {
            frame.push(PeerMessage::Leaders(effects.announce));
            frame.push(PeerMessage::DamagedReplicas(effects.damaged_replicas));
        }
        frame.extend(effects.leaders_hash.map(PeerMessage::LeadersHash));
        if !frame.is_empty() {
            self.send_to_others(id, shard, &frame);
        }
        if let Some(full) = effects.disk_full {
            self.send_to_others(id, shard, &[PeerMessage::DiskFull(full)]);
        }

        for group in effects.leaders {
            self.saw_end(id, group);
        }
        for (group, limit) in effects.paces {
            self.slowed += u64::from(limit.is_some());
            self.paces.insert((id, group), limit);
        }
        self.alarms.extend(effects.alarms);
        self.events.extend(effects.events);
        if effects.start_without_data.is_some() {
            return self.start_without_data(id);
        }
        for (ticket, reply) in effects.replies {
            self.replied(ticket, reply);
        }

        self.check_versions(id);
        if shard == FIRST_SHARD {
            self.check_policies(id);
        }
    }
}

/// The bounds of a start are stored under the highest ids. They only accompany that start's own row.
fn is_of_lineage(op: &WriteOp) -> bool {
    matches!(op, WriteOp::Incarnation { broker, .. } if broker.0 > u64::MAX / 2)
}
