//! The search for steps that even out a [`Model`]. A step reduces the squared deviations of its
//! goal and worsens no earlier goal, so the steps end while the figures stay the same.

mod goals;
mod steps;

use super::model::{Model, Step};
use super::status::{MoveReason, UnmetGoal};
use super::work::Work;
use crate::limits::BalanceLimits;
use goals::{Band, Goal, LOAD_TOLERANCE, MARGIN, SHARED, SIZE_TOLERANCE, topic_gap_max, unmet};
use std::collections::{BTreeMap, BTreeSet};

/// Limit of the steps of one plan. The next plan continues.
const STEPS_MAX: usize = 4_096;
/// Limit of the passes over all goals. The steps of one goal may enable those of another.
const PASSES_MAX: usize = 4;
/// Limit of the exchanges that a pass tries.
const EXCHANGES_MAX: usize = 32;
/// The same times the partitions, all of which a try may visit.
const EXCHANGE_WORK_MAX: usize = 16_384;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Means {
    Leaders,
    Replicas,
}

struct Search<'a> {
    model: &'a mut Model,
    load: Band,
    bytes: Band,
    steps_left: usize,
    work: Work,
    /// The steps of the present try.
    steps: Vec<Step>,
    /// Hosts that were outside of a band, and have taken a step toward it.
    started: BTreeSet<(Goal, usize)>,
    /// The hosts' loads before the last exchanges. While they are the same, all of those have failed.
    tried_loads: Vec<f64>,
}

/// Takes steps until none helps. Returns the goals that remain unmet. Load and bytes are evened out
/// only if the figures are reliable.
pub(super) async fn balance(
    model: &mut Model,
    is_reliable: bool,
    limits: &BalanceLimits,
) -> Vec<UnmetGoal> {
    let mean_load = model.mean(|host| model.hosts[host].load);
    let mean_bytes = model.mean(|host| model.hosts[host].bytes);
    let mut search = Search {
        load: Band::around(Goal::Load, mean_load, LOAD_TOLERANCE, limits.load_floor),
        bytes: Band::around(Goal::Bytes, mean_bytes, SIZE_TOLERANCE, limits.bytes_floor),
        steps_left: STEPS_MAX,
        work: Work::default(),
        steps: Vec::new(),
        started: BTreeSet::new(),
        tried_loads: Vec::new(),
        model,
    };

    // A step that is left to the next search may have to wait for a rest that this plan begins.
    for _ in 0..PASSES_MAX {
        let before = search.steps_left;
        search.started.clear();
        if is_reliable {
            search.even_out_weights().await;
        } else {
            search.even_out(Band::DISK, Means::Replicas).await;
        }
        search.even_out_counts().await;
        if search.steps_left == before {
            break;
        }
    }

    if search.steps_left == 0 || !is_reliable {
        return Vec::new();
    }
    search.unmet_goals().await
}

impl Search<'_> {
    async fn repeat(&mut self, pass: &[(Band, Means)]) {
        for _ in 0..PASSES_MAX {
            let before = self.steps_left;
            for (band, means) in pass {
                self.even_out(*band, *means).await;
            }
            if self.steps_left == before {
                return;
            }
        }
    }

    async fn even_out_weights(&mut self) {
        // Bytes fill a new broker first, or its load would leave no room for them.
        let pass = [
            (Band::DISK, Means::Replicas),
            (self.bytes, Means::Replicas),
            (self.load, Means::Leaders),
            (self.load, Means::Replicas),
        ];
        self.repeat(&pass).await;
        self.exchange_load().await;
        self.trade_load_for_bytes().await;
    }

    async fn even_out_counts(&mut self) {
        for _ in 0..PASSES_MAX {
            let before = self.steps_left;
            for topic in 0..self.model.topics.len() {
                self.work.pause_if_due().await;
                if self.steps_left > 0 && self.is_uneven(topic) {
                    let band = Band::of_counts(Goal::Topic(topic), self.model);
                    self.even_out(band, Means::Replicas).await;
                }
            }
            self.even_out(Band::of_counts(Goal::Count, self.model), Means::Replicas).await;
            self.even_out(Band::of_counts(Goal::Leaders, self.model), Means::Leaders).await;
            if self.steps_left == before {
                return;
            }
        }
    }

    async fn unmet_goals(&mut self) -> Vec<UnmetGoal> {
        let hosts = Vec::from_iter(self.model.participants());
        let mut goals = Vec::new();
        for host in hosts {
            self.work.pause_if_due().await;
            self.work.add(self.model.hosts.len() + self.model.hosts[host].partitions.len());
            for band in [Band::DISK, self.load, self.bytes] {
                goals.extend(unmet(self.model, band, host));
            }
        }
        goals
    }

    /// Load may forbid every single step for bytes. This takes such steps nonetheless, and then
    /// restores the load. All of it is taken back unless both succeed.
    async fn trade_load_for_bytes(&mut self) {
        // Whether a trade succeeds depends on small changes of the load. If every search tried one,
        // a cluster that meets its goals would begin to move at some arbitrary time.
        if self.unmet_goals().await.iter().all(|unmet| unmet.goal != MoveReason::Bytes) {
            return;
        }

        let load = self.load;
        let excess = self.bytes.excess(self.model);
        let hosts = self.model.participants();
        let allowances = Vec::from_iter(hosts.map(|at| (at, load.allowance(self.model, at))));
        self.steps.clear();
        self.started.clear();

        self.load.width = f64::INFINITY;
        self.even_out(self.bytes, Means::Replicas).await;
        self.load = load;
        if self.steps.is_empty() {
            return;
        }

        let narrow = Band { width: SHARED * load.width, ..load };
        let pass =
            [(narrow, Means::Leaders), (narrow, Means::Replicas), (self.bytes, Means::Replicas)];
        self.repeat(&pass).await;

        let is_kept = |(at, most): &(usize, f64)| load.deviation(self.model, *at).abs() <= *most;
        if !allowances.iter().all(is_kept) || 2.0 * self.bytes.excess(self.model) > excess {
            self.take_back(MoveReason::Bytes);
        }
    }

    /// With few busy partitions, every single step may be too large. This tries such steps for the
    /// hosts that are well outside, and lets smaller ones make up for them.
    async fn exchange_load(&mut self) {
        let loads = Vec::from_iter(self.model.hosts.iter().map(|host| host.load));
        if loads == self.tried_loads {
            return;
        }
        self.tried_loads = loads;

        let mut tries = EXCHANGES_MAX.min(EXCHANGE_WORK_MAX / self.model.partitions.len().max(1));
        let limit = self.load.width.midpoint(self.load.width / MARGIN);
        for host in Vec::from_iter(self.model.participants()) {
            if tries == 0 || self.load.deviation(self.model, host).abs() <= limit {
                continue;
            }
            self.work.pause_if_due().await;
            for step in self.large_steps(host).into_iter().take(tries) {
                tries -= 1;
                if self.steps_left == 0 || self.try_exchange(host, step).await {
                    break;
                }
            }
        }
    }

    /// The steps that move enough load for a host, those of leaders and the smallest first.
    fn large_steps(&self, host: usize) -> Vec<Step> {
        let model = &*self.model;
        let Band { middle, width, .. } = self.load;
        let sizes = self.load.deviation(model, host).abs() - width..middle + width;
        let is_possible = |step: &Step| {
            let partition = &model.partitions[step.partition];
            let passes_lead = partition.members[0] == step.from && !model.copies(*step);
            Goal::Load.may_move(partition)
                && sizes.contains(&model.moved_load(*step))
                && (passes_lead || self.can_copy(Goal::Load, *step))
        };

        let mut steps = Vec::new();
        // A partner at nearly the same level also serves: it may pass load on to a third host.
        for (from, to, _) in self.pairs(Band { width: 0.0, ..self.load }, host) {
            let partitions = model.hosts[from].partitions.iter().copied();
            self.work.add(partitions.len());
            steps.extend(
                partitions.map(|partition| Step { partition, from, to }).filter(is_possible),
            );
        }
        steps.sort_by_key(|step| (model.copies(*step), model.moved_load(*step) as u64));
        steps
    }

    /// Keeps a step and those that follow it if they bring a host inside, and no other further out.
    async fn try_exchange(&mut self, host: usize, step: Step) -> bool {
        let load = self.load;
        let before = |at| if at == host { 0.0 } else { load.deviation(self.model, at).abs() };
        let limits = self.model.participants().map(|at| (at, before(at).max(load.width)));
        let limits = Vec::from_iter(limits);
        self.steps.clear();
        self.started.clear();

        self.take(step, MoveReason::Load);
        self.model.partitions[step.partition].is_movable = false;
        self.repeat(&[(load, Means::Leaders), (load, Means::Replicas)]).await;
        self.model.partitions[step.partition].is_movable = true;

        let is_kept =
            limits.iter().all(|(at, most)| load.deviation(self.model, *at).abs() <= *most);
        if !is_kept {
            self.take_back(MoveReason::Load);
        }
        is_kept
    }

    fn take(&mut self, step: Step, reason: MoveReason) {
        self.model.take(step, reason);
        self.steps.push(step);
        self.steps_left -= 1;
    }

    fn take_back(&mut self, reason: MoveReason) {
        while let Some(Step { partition, from, to }) = self.steps.pop() {
            self.model.take(Step { partition, from: to, to: from }, reason);
            self.steps_left += 1;
        }
    }

    /// A quick test that spares most topics the search.
    fn is_uneven(&self, at: usize) -> bool {
        let model = &*self.model;
        let topic = &model.topics[at];
        let partitions = || topic.partitions.iter().map(|at| &model.partitions[*at]);
        let movable = || partitions().filter(|partition| Goal::Topic(at).may_move(partition));
        let gap_max = movable().map(topic_gap_max).fold(f64::MAX, f64::min);
        let mean = topic.replicas.values().sum::<f64>() / model.hosts.len() as f64;
        let gap_max = gap_max.max(self.count_gap_max(mean));
        self.work.add(topic.partitions.len());
        if topic.replicas.values().all(|count| *count <= gap_max) {
            return false;
        }

        self.work.add(model.hosts.len());
        let is_confined = movable().all(|partition| partition.is_confined);
        let mut ranges = BTreeMap::new();
        model.participants().any(|host| {
            let count = model.topic_replicas(at, host);
            let zone = is_confined.then_some(model.hosts[host].zone);
            let (least, most) = ranges.entry(zone).or_insert((count, count));
            *least = count.min(*least);
            *most = count.max(*most);
            *most - *least > gap_max
        })
    }

    /// The deviation, and the distance from a partner, up to which a host takes no step.
    fn slack(&self, band: Band, host: usize) -> f64 {
        if self.started.contains(&(band.goal, host)) { band.width / 2.0 } else { band.width }
    }

    fn needs_step(&self, band: Band, host: usize) -> bool {
        let deviation = band.deviation(self.model, host);
        let is_eligible = match band.goal {
            Goal::Disk => deviation > 0.0 && self.model.hosts[host].is_disk_current,
            Goal::Topic(topic) => band.middle > 1.0 || self.model.topic_replicas(topic, host) > 1.0,
            _ => true,
        };
        is_eligible && deviation.abs() > self.slack(band, host)
    }

    /// Takes steps for the host that deviates most, until no host has one.
    async fn even_out(&mut self, band: Band, means: Means) {
        let mut open = Vec::from_iter(self.model.participants());
        let mut failed_pairs = BTreeSet::new();
        while self.steps_left > 0 {
            self.work.pause_if_due().await;
            self.work.add(self.model.hosts.len());

            open.retain(|host| self.needs_step(band, *host));
            let distances = open.iter().map(|at| (band.deviation(self.model, *at).abs(), *at));
            let Some((_, host)) = distances.max_by(|a, b| a.0.total_cmp(&b.0)) else { return };

            let step = match means {
                Means::Leaders => self.leader_step(band, host),
                Means::Replicas => self.replica_step(band, host, &mut failed_pairs),
            };
            let Some(step) = step else {
                open.retain(|other| *other != host);
                continue;
            };

            for party in [step.from, step.to] {
                if band.width > 0.0 && self.needs_step(band, party) {
                    self.started.insert((band.goal, party));
                }
            }
            self.take(step, band.goal.reason());
        }
    }
}
