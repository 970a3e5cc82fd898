//! The choice of one step for a host: its partner, and the partition that moves.

use super::Search;
use super::goals::{Band, Goal, MARGIN, SHARED, SIZE_TOLERANCE, topic_gap_max};
use crate::balance::model::Step;
use crate::balance::situation::{FILL_MAX, FILL_TARGET};
use crate::hash::mix;
use crate::machine::metadata::neighbours::count_leeway;
use crate::machine::metadata::placement::REPLICAS_MAX;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A replica moves for load only if its share of the load is this part of its share of the bytes.
const WORTH_MIN: f64 = 0.1;
/// Partners that a broker tries in its own zone, and as many in the others.
const PARTNERS_MAX: usize = 4;
/// Partitions that are compared for a step, unless none of them can take it.
const CHOICES: usize = 128;

impl Search<'_> {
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
    pub(super) fn count_gap_max(&self, mean: f64) -> f64 {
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
    pub(super) fn pairs(
        &self,
        band: Band,
        host: usize,
    ) -> impl Iterator<Item = (usize, usize, f64)> {
        let model = &*self.model;
        let gives = band.deviation(model, host) > 0.0;
        let gap_max = self.gap_max(band, host);
        model.participants().filter_map(move |partner| {
            let (from, to) = if gives { (host, partner) } else { (partner, host) };
            let gap = band.goal.level(model, from) - band.goal.level(model, to);
            (gap > gap_max && !model.hosts[to].has_outage).then_some((from, to, gap))
        })
    }

    pub(super) fn leader_step(&self, band: Band, host: usize) -> Option<Step> {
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

    pub(super) fn replica_step(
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

    pub(super) fn can_copy(&self, goal: Goal, step: Step) -> bool {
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
