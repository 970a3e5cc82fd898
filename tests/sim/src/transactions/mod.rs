//! Producers with transactions of all three kinds, which hang, restart under one id, and repeat old
//! requests. Each transaction writes its number to both partitions of a second topic.
//!
//! | file | owns |
//! |---|---|
//! | `requests.rs`, `state.rs` | the requests of producers, and what these remember |
//! | `actors.rs` | the next request of a producer, and what it concludes from the answer |
//! | `ledger.rs` | what is known about each transaction, and what readers may see |
//! | `verdict.rs` | what must be true at the end |

mod actors;
mod ledger;
pub(crate) mod requests;
pub(crate) mod state;
mod verdict;

#[cfg(test)]
mod tests;

use crate::state::{Asked, Hasher};
use crate::{Faults, PARTITIONS, TOPIC, World, first_state, placed, small_limits};
use ledger::Ledger;
use requests::{GROUP, INPUT, Kind, OUTPUT, Request, Sent, Wish};
use state::{Actor, Transactors};
use std::collections::BTreeSet;
use weir_core::batch::BatchHeader;
use weir_core::compaction::Pass;
use weir_core::effects::Reply;
use weir_core::entry::{Control, Reservation};
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::limits::Limits;
use weir_core::machine::coordinator::transactions::requests::scope_of;
use weir_core::machine::metadata::command::{ApplySubscription, CommandKind};
use weir_core::machine::metadata::state::{Start, SubscriptionSpec, TopicSpec};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::replica::tail::{Isolation, LogBatch};

impl Transactors {
    pub(crate) fn outputs(&self) -> impl Iterator<Item = RaftGroupId> {
        self.meta.topics[OUTPUT].groups.iter().copied().map(RaftGroupId)
    }

    /// Starts all producers again, at a promoted cluster.
    pub(crate) fn restart(&mut self) {
        self.actors.iter_mut().for_each(Actor::restart);
        self.delayed.clear();
        self.reserving.clear();
        self.is_ending = false;
    }

    /// The same, if that cluster lacks the last seconds.
    pub(crate) fn restart_after_loss(&mut self) {
        self.restart();
        self.ledger.forget_outcomes();
    }

    fn input(&self) -> RaftGroupId {
        RaftGroupId(self.meta.topics[TOPIC].groups[0])
    }

    fn coordinator(&self, name: &str) -> RaftGroupId {
        self.meta.coordinator_of(scope_of(name)).expect("there are coordinators")
    }
}

impl World {
    /// Creates a cluster with two coordinators, whose logs are short, and with producers that use
    /// transactions.
    pub fn with_transactions(seed: u64, brokers: u64) -> Self {
        let mut meta = first_state(brokers, 3, TopicSpec::default(), LEVEL_MAX);
        let output = TopicSpec { partitions: PARTITIONS, replicas: 3, ..Default::default() };
        let start = Start::Earliest.into();
        let spec = SubscriptionSpec { topic: TOPIC.into(), start, ..Default::default() };
        let input = ApplySubscription { name: INPUT.into(), spec, ..Default::default() };
        for command in [
            placed(&meta, OUTPUT, output),
            CommandKind::ApplySubscription(input),
            CommandKind::CreateCoordinators(
                meta.place_coordinators(2, &Default::default()).expect("enough brokers"),
            ),
        ] {
            meta.apply(&command.into()).expect("a right command");
        }
        let actors = [
            (Kind::Native, "default/n0"),
            (Kind::Native, "default/n0"),
            (Kind::Native, "default/n1"),
            (Kind::Kafka { bumps: true }, "default/k0"),
            (Kind::Kafka { bumps: true }, "default/k0"),
            (Kind::Kafka { bumps: false }, "default/k1"),
            (Kind::Half, "default/h"),
            (Kind::Checker, "default/h"),
        ];
        let limits = Limits { aborted_ranges_kept: 2, ..small_limits() };
        let mut world = Self::of(seed, meta.clone(), limits);
        world.producers.truncate(1);
        world.transactors = Some(Transactors {
            meta,
            actors: actors.map(|(kind, name)| Actor::new(kind, name)).into(),
            ledger: Ledger::default(),
            delayed: Vec::new(),
            reserving: BTreeSet::new(),
            is_ending: false,
        });
        world
    }

    /// Returns true if the cluster has producers with transactions.
    pub fn has_transactions(&self) -> bool {
        self.transactors.is_some()
    }

    /// Runs a pass at a broker, if one is due. A crash may still lose its writes.
    pub fn empty_aborted(&mut self, at: BrokerId) -> Option<()> {
        let host = self.hosts.get_mut(&at)?;
        let store = host.store.clone();
        let (plan, node) = host.inputs().find_map(|node| Some((node.plan_pass()?, node)))?;
        let mut pass = Pass::new(plan, weir_records::retain, Hasher::default());
        loop {
            let step = pass.step(&*store);
            pass.skip_to(node.rewrite(step)?);
        }
    }

    fn transactors(&mut self) -> &mut Transactors {
        self.transactors.as_mut().expect("the cluster has transactions")
    }

    pub(crate) fn run_transactions(&mut self, faults: Faults) {
        let Some(all) = &self.transactors else { return };
        let (count, is_faulty) = (all.actors.len(), faults != Faults::None);
        let coordinators = Vec::from_iter(all.meta.coordinators());
        if is_faulty
            && self.dice.roll(1_500) == 0
            && let Some(leader) = self.dice.pick(&coordinators).and_then(|id| self.leader_of(id))
        {
            self.pause(leader, 3_000); // beyond the deadlines of its transactions
        }
        if self.dice.chance(5) {
            self.read_outputs();
        }
        for at in 0..count {
            let Self { transactors: Some(all), dice, now, lull_until, .. } = self else { return };
            if *now < *lull_until {
                return;
            }
            let request = all.next_request(at, dice, *now, is_faulty);
            let delayed = (is_faulty && dice.roll(400) == 0).then(|| dice.pick(&all.delayed));
            let serial = all.actors[at].serial;
            if let Some(request) = request {
                self.send(Some((at, serial)), request);
            }
            if let Some(request) = delayed.flatten() {
                self.send(None, request);
            }
        }
    }

    /// Sends a request to any broker that considers itself the leader of its group.
    fn send(&mut self, by: Option<(usize, u64)>, request: Request) {
        let mut claims = self.claims_of(request.group);
        claims.retain(|(_, at)| self.hosts[at].paused_until <= self.now);
        let Some((term, to)) = self.dice.pick(&claims) else { return };
        let mut reservation = None;
        if let Wish::Reserve { source, attempt } = request.wish {
            let Some((subscription, offset)) = self.free_input(to, term) else { return };
            let offsets = vec![OffsetRange::one(offset)];
            reservation = Some(Reservation { source, attempt, subscription, seeks: 1, offsets });
        }
        let reserves = reservation.as_ref().map(|one| (term, one.offsets[0].start));
        self.transactors().reserving.extend(reserves);
        let Request { group, wish, .. } = request.clone();
        let ticket = self.ticket(to, Asked::Transaction(Box::new(Sent { by, request, reserves })));
        let node = self.owner(to, group).expect("it leads");
        match wish {
            Wish::Call(name, call) => node.transact(ticket, group, &name, call),
            Wish::Reserve { .. } => {
                let reserve = reservation.map(Box::new);
                node.control(ticket, group, &Control { reserve, ..Default::default() });
            }
            Wish::Publish(batch) => {
                let header = BatchHeader::validate(&batch).expect("a right batch");
                node.publish(ticket, group, batch, &header);
            }
            Wish::Pend(request) => node.coordinate(ticket, group, GROUP, request),
        }
        self.pump(to);
    }

    /// Returns the subscription, and the first message that its dispatcher at a leader could lease.
    fn free_input(&self, at: BrokerId, term: u64) -> Option<(u64, u64)> {
        let all = self.transactors.as_ref()?;
        let state = self.group_at(at, all.input()).filter(|g| g.serves())?.machine().partition()?;
        let subscription = all.meta.subscriptions[INPUT].id;
        let cursor = state.cursors.get(subscription)?;
        let is_free = |offset: &u64| {
            !cursor.is_acked(*offset)
                && !all.reserving.contains(&(term, *offset))
                && state.transactions.reservations().all(|one| one.offsets[0].start != *offset)
        };
        Some((subscription, (cursor.position()..state.next_offset).find(is_free)?))
    }

    pub(crate) fn answered_transactor(&mut self, Sent { by, request, reserves }: Sent, is: Reply) {
        let Self { transactors: Some(all), dice, now, .. } = self else { return };
        if let (Some(reserved), Reply::Done) = (reserves, &is) {
            all.reserving.remove(&reserved);
        }
        all.ledger.answered(&request, &is);
        if let Some((at, _)) = by.filter(|(at, serial)| all.actors[*at].serial == *serial) {
            all.actors[at].due_ms = *now + dice.roll(40);
            all.take_answer(at, is, reserves.map(|(_, offset)| offset), dice);
        }
    }

    /// Reads the recent batches of the second topic, at any broker that considers itself a leader.
    fn read_outputs(&mut self) {
        for id in Vec::from_iter(self.transactors().outputs()) {
            let claims = self.claims_of(id);
            let Some((_, at)) = self.dice.pick(&claims) else { continue };
            let end = self.group_at(at, id).map_or(0, |g| g.log().tail().stable_offset());
            let batches = self.visible(at, id, end.saturating_sub(8));
            batches.iter().for_each(|batch| self.transactors().ledger.saw(id, batch));
        }
    }

    /// Returns what a reader of a replica sees from an offset on.
    fn visible(&self, at: BrokerId, id: RaftGroupId, from: u64) -> Vec<LogBatch> {
        let mut all = self.cold_batches(at, id, from);
        let mut offset = all.last().map_or(from, LogBatch::end_offset);
        let Some(tail) = self.group_at(at, id).map(|g| g.log().tail()) else { return all };
        let store = &*self.hosts[&at].store;
        let stored = |offset| tail.read_stored(store, id, Isolation::Committed, offset, 2_000).ok();
        while let Some(batches) = tail.batches(offset, 2_000).or_else(|| stored(offset)) {
            let Some(last) = batches.last() else { break };
            offset = last.end_offset();
            all.extend(batches);
        }
        all
    }
}
