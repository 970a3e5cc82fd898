//! The search for steps that even out a [`Model`]. A step reduces the squared deviations of its
//! goal and worsens no earlier goal, so the steps end while the figures stay the same.

use super::model::{Model, Partition, Step};
use super::situation::{FILL_MAX, FILL_TARGET};
use super::status::{MoveReason, UnmetCause, UnmetGoal};
use super::work::Work;
use crate::hash::mix;
use crate::ids::RaftGroupId;
use crate::limits::BalanceLimits;
use crate::machine::metadata::neighbours::count_leeway;
use crate::machine::metadata::placement::REPLICAS_MAX;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Deviation from the mean that the goal of load allows.
const LOAD_TOLERANCE: f64 = 0.15;
/// The same for bytes, and for the number of replicas that are not light.
const SIZE_TOLERANCE: f64 = 0.10;
/// Factor between thresholds that inexact figures must not make cross.
const MARGIN: f64 = 0.8;
/// The part of a band that later goals may use.
const SHARED: f64 = 0.625;
/// A replica moves for load only if its share of the load is this part of its share of the bytes.
const WORTH_MIN: f64 = 0.1;
/// Limit of the steps of one plan. The next plan continues.
const STEPS_MAX: usize = 4_096;
/// Limit of the passes over all goals. The steps of one goal may enable those of another.
const PASSES_MAX: usize = 4;
/// Partners that a broker tries in its own zone, and as many in the others.
const PARTNERS_MAX: usize = 4;
/// Partitions that are compared for a step, unless none of them can take it.
const CHOICES: usize = 128;
/// Limit of the exchanges that a pass tries.
const EXCHANGES_MAX: usize = 32;
/// The same times the partitions, all of which a try may visit.
const EXCHANGE_WORK_MAX: usize = 16_384;

/// The goals, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    Disk,
    Load,
    Bytes,
    Topic(usize),
    Count,
    Leaders,
}

impl Goal {
    fn reason(self) -> MoveReason {
        match self {
            Self::Disk => MoveReason::Disk,
            Self::Load => MoveReason::Load,
            Self::Bytes => MoveReason::Bytes,
            Self::Topic(_) => MoveReason::Topic,
            Self::Count => MoveReason::Count,
            Self::Leaders => MoveReason::Leaders,
        }
    }

    /// A disk that fills up cannot wait for the end of a rest.
    fn may_move(self, partition: &Partition) -> bool {
        partition.is_movable && (self == Self::Disk || !partition.is_resting)
    }

    /// The figure of a host that is evened out.
    fn level(self, model: &Model, at: usize) -> f64 {
        let host = &model.hosts[at];
        match self {
            Self::Disk => host.disk.fill_with(-host.disk.departing),
            Self::Load => host.load,
            Self::Bytes => host.bytes / host.size,
            Self::Topic(topic) => model.topic_replicas(topic, at),
            Self::Count => host.replicas,
            Self::Leaders => host.leaders,
        }
    }

    /// By how much a step changes the level of one of its two hosts.
    fn change(self, model: &Model, step: Step, host: usize) -> f64 {
        match self {
            Self::Disk => model.moved_bytes(step) / model.hosts[host].disk.capacity.max(1.0),
            Self::Load => model.moved_load(step),
            Self::Bytes => model.moved_bytes(step) / model.hosts[host].size,
            Self::Topic(_) | Self::Count | Self::Leaders => 1.0,
        }
    }
}

/// The levels at which a goal needs no step. A host outside is brought within half the width.
#[derive(Clone, Copy)]
struct Band {
    goal: Goal,
    middle: f64,
    width: f64,
}

impl Band {
    const DISK: Self = {
        let width = 2.0 * (FILL_MAX - FILL_TARGET);
        Self { goal: Goal::Disk, middle: FILL_MAX - width, width }
    };

    fn around(goal: Goal, middle: f64, tolerance: f64, floor: u64) -> Self {
        Self { goal, middle, width: (MARGIN * tolerance * middle).max(floor as f64) }
    }

    fn of_counts(goal: Goal, model: &Model) -> Self {
        Self { goal, middle: model.mean(|host| goal.level(model, host)), width: 0.0 }
    }

    fn deviation(&self, model: &Model, host: usize) -> f64 {
        self.goal.level(model, host) - self.middle
    }

    /// The deviations of the giver and of the receiver after a step.
    fn after(&self, model: &Model, step: Step) -> [f64; 2] {
        [
            self.deviation(model, step.from) - self.goal.change(model, step, step.from),
            self.deviation(model, step.to) + self.goal.change(model, step, step.to),
        ]
    }

    /// The deviation up to which later goals may take a host.
    fn allowance(&self, model: &Model, host: usize) -> f64 {
        self.deviation(model, host).abs().max(SHARED * self.width)
    }

    fn is_worsened_by(&self, model: &Model, step: Step) -> bool {
        let [giver, receiver] = self.after(model, step);
        giver.abs() > self.allowance(model, step.from)
            || receiver.abs() > self.allowance(model, step.to)
    }

    /// The mean distance by which the hosts are outside.
    fn excess(&self, model: &Model) -> f64 {
        model.mean(|host| (self.deviation(model, host).abs() - self.width).max(0.0))
    }
}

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
}

/// Takes steps until none helps. Returns the goals that remain unmet. Only counts are evened out
/// unless the figures are reliable.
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
        model,
    };

    // A step that is left to the next search may have to wait for a rest that this plan begins.
    for _ in 0..PASSES_MAX {
        let before = search.steps_left;
        search.started.clear();
        if is_reliable {
            search.even_out_weights().await;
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

    /// The distance of two levels up to which nothing moves between their hosts.
    fn gap_max(&self, band: Band, host: usize) -> f64 {
        match band.goal {
            Goal::Disk => 0.0,
            Goal::Load | Goal::Bytes => self.slack(band, host),
            Goal::Topic(_) | Goal::Count => self.count_gap_max(band.middle),
            // Every broker syncs each move, and placement leaves a difference of two.
            Goal::Leaders if self.model.is_large() => 2.0,
            Goal::Leaders => 1.0,
        }
    }

    /// The same for numbers of replicas. It leaves alone what the choice of neighbours causes.
    fn count_gap_max(&self, mean: f64) -> f64 {
        if self.model.is_large() { 1.0 + count_leeway(mean) } else { 1.0 }
    }

    /// Of the partners that are nearly as good as the first, puts those in front that have most
    /// neighbours in common with a host. Their partitions are the ones that need no new neighbours.
    fn prefer_neighbours(&self, band: Band, host: usize, pairs: &mut [(usize, usize, f64)]) {
        let Some(&(from, to, widest_gap)) = pairs.first() else { return };
        let hosts = &self.model.hosts;
        let common = self.model.common_neighbours(host);
        self.work.add(common.iter().sum::<usize>() / 8);

        let is_count = band.goal > Goal::Bytes;
        let leeway = if is_count { count_leeway(band.middle) } else { SHARED * band.width };
        let surplus = |from: usize, to: usize| hosts[from].replicas - hosts[to].replicas;
        // Without this bound, one neighbour would give a replica of every topic.
        let surplus_min = surplus(from, to) - count_leeway(hosts[from].replicas);
        pairs.sort_by_key(|&(from, to, gap)| {
            let partner = if from == host { to } else { from };
            let is_near =
                gap >= widest_gap - leeway && (!is_count || surplus(from, to) >= surplus_min);
            Reverse(if is_near { common[partner] } else { 0 })
        });
    }

    /// The givers and receivers that could help a host, with their distances.
    fn pairs(&self, band: Band, host: usize) -> impl Iterator<Item = (usize, usize, f64)> {
        let model = &*self.model;
        let gives = band.deviation(model, host) > 0.0;
        let gap_max = self.gap_max(band, host);
        model.participants().filter_map(move |partner| {
            let (from, to) = if gives { (host, partner) } else { (partner, host) };
            let gap = band.goal.level(model, from) - band.goal.level(model, to);
            (gap > gap_max && !model.hosts[to].has_outage).then_some((from, to, gap))
        })
    }

    fn leader_step(&self, band: Band, host: usize) -> Option<Step> {
        let model = &*self.model;
        // A broker with an outage has given up its leaderships already.
        let pairs = self.pairs(band, host).filter(|(from, ..)| !model.hosts[*from].has_outage);
        let pairs = &BTreeSet::from_iter(pairs.map(|(from, to, _)| (from, to)));
        pairs.first()?;

        self.best_step(band, &model.hosts[host].partitions, |partition| {
            let members = &model.partitions[partition].members;
            let steps = members.iter().map(move |to| Step { partition, from: members[0], to: *to });
            steps.filter(|step| pairs.contains(&(step.from, step.to)))
        })
    }

    fn replica_step(
        &self,
        band: Band,
        host: usize,
        failed_pairs: &mut BTreeSet<(usize, usize)>,
    ) -> Option<Step> {
        let hosts = &self.model.hosts;
        let crosses = |from: usize, to: usize| hosts[from].zone != hosts[to].zone;
        let offered = |from: usize, to: usize| {
            if crosses(from, to) { &hosts[from].roaming } else { &hosts[from].partitions }
        };
        let pairs = self.pairs(band, host).filter(|(from, to, _)| !offered(*from, *to).is_empty());
        let mut pairs = Vec::from_iter(pairs);
        let surplus = |pair: &(usize, usize, f64)| hosts[pair.0].replicas - hosts[pair.1].replicas;
        pairs.sort_by(|a, b| b.2.total_cmp(&a.2).then_with(|| surplus(b).total_cmp(&surplus(a))));
        if self.model.is_large() {
            self.prefer_neighbours(band, host, &mut pairs);
        }

        let mut tried = [0; 2];
        for (from, to, _) in pairs {
            let tried = &mut tried[usize::from(crosses(from, to))];
            *tried += 1;
            if *tried > PARTNERS_MAX || failed_pairs.contains(&(from, to)) {
                continue;
            }

            let mut choices = offered(from, to);
            if let Goal::Topic(topic) = band.goal {
                let partitions = &self.model.topics[topic].partitions;
                choices = std::cmp::min_by_key(choices, partitions, |list| list.len());
            }
            let step = self.best_step(band, choices, |partition| {
                Some(Step { partition, from, to }).filter(|step| self.can_copy(band.goal, *step))
            });
            if step.is_some() {
                return step;
            }
            failed_pairs.insert((from, to));
        }
        None
    }

    /// Compares the steps of some partitions. Each call begins at another place of their list.
    fn best_step<Steps: IntoIterator<Item = Step>>(
        &self,
        band: Band,
        partitions: &[usize],
        steps_of: impl Fn(usize) -> Steps,
    ) -> Option<Step> {
        let start = (mix(self.steps_left as u64) as usize).checked_rem(partitions.len())?;
        let rotated = partitions[start..].iter().chain(&partitions[..start]);
        let rotated = rotated.inspect(|_| self.work.add(1));
        let movable = rotated.filter(|at| band.goal.may_move(&self.model.partitions[**at]));

        let mut best = None;
        for (visited, partition) in movable.enumerate() {
            if visited >= CHOICES && best.is_some() {
                break;
            }
            for step in steps_of(*partition) {
                if self.helps(band, step) && self.keeps_earlier_goals(band.goal, step) {
                    let merit = self.merit(band, step);
                    if best.is_none_or(|(best, _)| merit > best) {
                        best = Some((merit, step));
                    }
                }
            }
        }
        best.map(|(_, step)| step)
    }

    fn can_copy(&self, goal: Goal, step: Step) -> bool {
        let model = &*self.model;
        let partition = &model.partitions[step.partition];
        let fill = model.hosts[step.to].disk.fill_with(partition.weight.bytes as f64);
        // Brokers whose disks are all well filled still pursue the later goals.
        let is_harmless = goal > Goal::Disk
            && fill < Goal::Disk.level(model, step.from) + 0.01
            && (fill <= FILL_MAX || goal > Goal::Bytes && partition.is_light);

        (fill <= FILL_TARGET || is_harmless)
            && model.hosts[step.to].replicas < f64::from(REPLICAS_MAX)
            && partition.members.contains(&step.from)
            && model.copies(step)
            && model.keeps_zones(step)
    }

    fn helps(&self, band: Band, step: Step) -> bool {
        let model = &*self.model;
        let goal = band.goal;
        let partition = &model.partitions[step.partition];
        let gap = || goal.level(model, step.from) - goal.level(model, step.to);
        let shift = goal.change(model, step, step.from) + goal.change(model, step, step.to);
        // A shift of twice the gap would only let the two hosts change places.
        let narrows = || shift > 0.0 && shift <= MARGIN * 2.0 * gap();

        match goal {
            Goal::Disk => shift > 0.0,
            Goal::Load => {
                let bytes_share = model.moved_bytes(step) / (self.bytes.middle + self.bytes.width);
                narrows() && model.moved_load(step) / band.middle >= WORTH_MIN * bytes_share
            }
            Goal::Bytes => narrows(),
            Goal::Topic(topic) => {
                partition.topic == Some(topic) && gap() > topic_gap_max(partition)
            }
            Goal::Count => partition.is_light || gap() > 2.0 * SIZE_TOLERANCE * band.middle,
            Goal::Leaders => true,
        }
    }

    fn keeps_earlier_goals(&self, goal: Goal, step: Step) -> bool {
        let is_kept = |band: Band| goal <= band.goal || !band.is_worsened_by(self.model, step);
        is_kept(self.load)
            && is_kept(self.bytes)
            && (goal < Goal::Count || self.model.keeps_topic(step))
    }

    /// Ranks the steps that help; the first figure that differs decides.
    fn merit(&self, band: Band, step: Step) -> [f64; 5] {
        let model = &*self.model;
        let is_free = model.is_new_on(step.partition, step.from);
        let copied = if is_free { 0.0 } else { model.moved_bytes(step) };
        let [giver, receiver] = band.after(model, step);
        let strangers = model.new_neighbours(step) as f64;
        if band.goal > Goal::Bytes {
            let follows = model.partitions[step.partition].members[0] != step.from;
            return [
                -strangers,
                -copied,
                giver - receiver,
                -model.moved_load(step),
                follows.into(),
            ];
        }

        // A host that passes the middle would need further steps.
        let overshoot = (receiver.max(-giver) - band.width / 2.0).max(0.0);
        let gain = match band.goal {
            Goal::Load => model.moved_load(step) / (copied + self.bytes.width / CHOICES as f64),
            _ => model.moved_bytes(step),
        };
        [-overshoot, (copied == 0.0).into(), -strangers, model.keeps_topic(step).into(), gain]
    }
}

/// The difference in two brokers' replicas of a topic that is not worth a partition's move.
fn topic_gap_max(partition: &Partition) -> f64 {
    if partition.is_light { 1.0 } else { 2.0 }
}

fn unmet(model: &Model, band: Band, at: usize) -> Option<UnmetGoal> {
    let host = &model.hosts[at];
    let level = band.goal.level(model, at);
    let (reference, limit) = match band.goal {
        Goal::Disk => (1.0, FILL_MAX),
        Goal::Load => (band.middle, band.middle + band.width / MARGIN),
        _ => {
            let zone = || model.participants().filter(|at| model.hosts[*at].zone == host.zone);
            let sum: f64 = zone().map(|at| band.goal.level(model, at)).sum();
            let mean = sum / zone().count() as f64;
            (mean, mean + (SIZE_TOLERANCE * mean).max(band.width / MARGIN))
        }
    };
    let is_low = band.goal != Goal::Disk && reference - level > limit - reference;
    if level <= limit && !is_low || band.goal == Goal::Disk && !host.is_disk_current {
        return None;
    }

    let listed = host.partitions.iter().map(|at| &model.partitions[*at]);
    let mut held = listed.filter(|partition| partition.members.contains(&at));
    if held.clone().any(|partition| partition.weight.is_provisional && !partition.is_light) {
        return None;
    }

    let alone = |Partition { weight, members, .. }: &Partition| match band.goal {
        Goal::Disk => weight.bytes as f64 / host.disk.capacity,
        Goal::Load if members[0] == at => (weight.replica_load + weight.leader_load) as f64,
        Goal::Load => weight.replica_load as f64,
        _ => weight.bytes as f64 / host.size,
    };
    let cause = if let Some(large) = held.clone().find(|partition| alone(partition) > limit) {
        UnmetCause::LargePartition(RaftGroupId(large.group))
    } else if band.goal == Goal::Disk {
        UnmetCause::NoSpace
    } else if held.any(|partition| partition.is_resting) {
        UnmetCause::Resting
    } else {
        UnmetCause::NoUsefulMove
    };
    let percent = (100.0 * level / reference).round() as u32;
    Some(UnmetGoal { goal: band.goal.reason(), broker: host.id, percent, cause })
}
