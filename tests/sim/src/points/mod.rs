//! Points: prefixes of all logs that belong to one instant. Only simulated brokers take them so
//! far; see `docs/internals/points.md`. This file runs the rules as a broker's driver would.
//!
//! | file | owns |
//! |---|---|
//! | `oracle.rs` | what must be true of a point |
//! | `load.rs` | publishes and changes in all partitions |
//! | `measure.rs`, `delays.rs` | the share of exact points and their price, under modelled delays |
//! | `state.rs` | what these parts remember |

pub mod delays;
mod load;
pub mod measure;
mod oracle;
pub(crate) mod state;

use crate::state::Stream;
use crate::{Faults, START_MS, World};
use oracle::Oracle;
use state::{Content, Message, Points, Process};
use std::collections::BTreeMap;
use weir_core::archive::points::gate::Gate;
use weir_core::archive::points::taker::Taker;
use weir_core::archive::points::verdict::Point;
use weir_core::archive::points::{Answer, PointLimits};
use weir_core::ids::{BrokerId, METADATA_GROUP};
use weir_core::replica::Replica;

/// The controller does not ask a broker that has been silent for this long, ms.
const SILENCE_MS: u64 = 400;
/// Shortest time between two points, ms. It lets a pause's backlog drain; the longest is twice it.
const GAP_MS: u64 = 100;
/// Outside measurements, some messages and notes are up to this late, ms. That is time enough for
/// several commits, one after the other.
const LATE_MS_MAX: u64 = 150;

impl World {
    /// Lets the controller of a cluster that has not run yet take one point after another.
    pub fn with_points(mut self, limits: PointLimits) -> Self {
        assert_eq!(self.now, START_MS, "the cluster has already run");
        let first = self.nodes().next().expect("all brokers run").metadata().state().clone();
        self.points = Some(Points {
            limits,
            oracle: Oracle::new(first),
            wire: BTreeMap::new(),
            next_at: 0,
            taken: Vec::new(),
            attempts: 0,
        });
        self
    }

    /// Simulates `ms` like [`World::run`], and returns the points that were finished meanwhile.
    pub fn points_during(&mut self, ms: u64, faults: Faults) -> Vec<Point> {
        let before = self.points().taken.len();
        self.run(ms, faults);
        self.points().taken[before..].iter().map(|(point, _)| point.clone()).collect()
    }

    /// Ends all faults, and checks the points that were taken before. Returns them.
    pub fn check_points(&mut self) -> Vec<Point> {
        let taken = std::mem::take(&mut self.points().taken);
        self.points().next_at = u64::MAX;
        self.become_whole();
        self.run(1_000, Faults::None);

        for (point, begun) in &taken {
            self.points().oracle.check(point, *begun);
        }
        taken.into_iter().map(|(point, _)| point).collect()
    }

    fn points(&mut self) -> &mut Points {
        self.points.as_mut().expect("the cluster takes points")
    }

    /// Timers run before messages, so a process that was frozen lets its pause expire.
    pub(crate) fn run_points(&mut self) {
        if self.points.is_none() {
            return;
        }

        let now = self.now;
        let running =
            self.hosts.iter().filter(|(_, h)| h.node().is_some() && h.paused_until <= now);
        for id in Vec::from_iter(running.map(|(id, _)| *id)) {
            self.run_gate(id);
            self.run_taker(id);
        }

        while let Some(due) = self.points().wire.first_entry().filter(|due| *due.key() <= now) {
            for message in due.remove() {
                self.receive_point_message(message);
            }
        }
    }

    fn run_gate(&mut self, id: BrokerId) {
        let limits = self.points().limits;
        let host = self.hosts.get_mut(&id).expect("a host");
        let now_ms = host.time(self.now).mono_ms;
        let Process { gate, notes_due, .. } = host.points.get_or_insert_with(|| Process {
            gate: Gate::new(host.shards.len(), &limits, self.dice.roll(u64::MAX)),
            notes_due: vec![0; host.shards.len()],
            taker: None,
        });

        gate.tick(now_ms);
        let mut has_resumed = false;
        for (index, shard) in host.shards.iter_mut().enumerate() {
            if gate.awaits_note(index) && shard.stalled_until.max(notes_due[index]) <= self.now {
                gate.add_note(index, shard.node.note_for_point());
            }
            has_resumed |= shard.is_gated && gate.admits(index);
            shard.is_gated = !gate.admits(index);
        }

        if let Some((to, call, report)) = gate.take_report() {
            let content = Content::Answer(Answer::Report(report));
            self.send_point_message(Message { from: id, to, call, content });
        }
        if has_resumed {
            self.pump(id);
        }
    }

    /// A controller that was replaced finishes its point, so two may be at work.
    fn run_taker(&mut self, id: BrokerId) {
        let points = self.points.as_mut().expect("the cluster takes points");
        let host = self.hosts.get_mut(&id).expect("a host");
        let now_ms = host.time(self.now).mono_ms;
        let Some(process) = &mut host.points else { return };
        let node = &host.shards[0].node;

        let is_due = process.taker.is_none() && points.next_at <= self.now;
        if is_due && node.group(METADATA_GROUP).is_some_and(Replica::serves) {
            let taker = Taker::new(points.limits, self.dice.roll(u64::MAX));
            process.taker = Some((taker, points.oracle.turn));
        }
        let Some((taker, begun)) = &mut process.taker else { return };

        let point = taker.advance(now_ms, || {
            let brokers = node.metadata().brokers.keys().copied().map(BrokerId);
            brokers.filter(|other| *other == id || !node.is_silent(*other, SILENCE_MS)).collect()
        });
        let requests = taker.take_requests();
        if let Some(point) = point {
            points.taken.push((point, *begun));
            points.attempts += taker.attempts();
            points.next_at = points.next_at.max(self.now + GAP_MS + self.dice.roll(GAP_MS));
            process.taker = None;
        }

        for (to, call, request) in requests {
            let content = Content::Request(request);
            self.send_point_message(Message { from: id, to, call, content });
        }
    }

    fn send_point_message(&mut self, message: Message) {
        let Message { from, to, .. } = message;
        if self.cut.contains(&(from, to)) || self.dice.chance(self.weather.loss_percent / 4) {
            return;
        }

        if self.stopwatch.is_some() {
            let due = self.now + delays::frame_ms(from, to, self.dice.roll(u64::MAX));
            let host = self.hosts.get_mut(&from).expect("it sends");
            let due = host.keep_order(to, Stream::Control, due);
            return self.points().wire.entry(due).or_default().push(message);
        }

        let copies = if self.dice.chance(3) { 2 } else { 1 };
        for message in std::iter::repeat_n(message, copies) {
            let spread = if self.dice.chance(10) { LATE_MS_MAX } else { 4 };
            let due = self.now + self.dice.roll(spread);
            self.points().wire.entry(due).or_default().push(message);
        }
    }

    fn receive_point_message(&mut self, message: Message) {
        let Some(host) = self.hosts.get_mut(&message.to) else { return };
        if host.paused_until > self.now {
            let due = host.paused_until;
            return self.points().wire.entry(due).or_default().push(message);
        }

        let Message { from, to, call, content } = message;
        let now_ms = host.time(self.now).mono_ms;
        let Some(process) = &mut host.points else { return };
        match content {
            Content::Request(request) => {
                let answer = process.gate.receive(from, call, request, now_ms);
                if matches!(answer, Some(Answer::Paused(_))) && self.stopwatch.is_none() {
                    for due in &mut process.notes_due {
                        let spread = if self.dice.chance(5) { LATE_MS_MAX } else { 1 };
                        *due = self.now + self.dice.roll(spread);
                    }
                }
                if let Some(content) = answer.map(Content::Answer) {
                    self.send_point_message(Message { from: to, to: from, call, content });
                }
                self.run_gate(to);
            }
            Content::Answer(answer) => {
                if let Some((taker, _)) = &mut process.taker {
                    taker.receive(from, call, answer);
                }
                self.run_taker(to);
            }
        }
    }
}
