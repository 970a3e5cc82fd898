//! A person applies templates that cannot work, while brokers stall for longer than every timer.

use super::{Flaw, Model};
use crate::reason::Reason;
use proptest::prelude::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    Apply(Flaw),
    /// The person deletes a pod, which may cost the majority.
    Delete(usize),
    Stall(usize),
    ResumeAll,
    Wait(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    const FLAWS: &[Flaw] = &[Flaw::CannotStart, Flaw::LacksVolume, Flaw::Crashes, Flaw::Refused];
    let step = prop_oneof![
        3 => prop::sample::select(FLAWS).prop_map(Step::Apply),
        1 => (0..30_usize).prop_map(Step::Delete),
        3 => (0..30_usize).prop_map(Step::Stall),
        3 => Just(Step::ResumeAll),
        3 => (1..45_usize).prop_map(Step::Wait),
    ];
    prop::collection::vec(step, 1..12)
}

/// A cluster that has served, with a partition on its first three brokers.
fn cluster(brokers: usize) -> Model {
    let mut model = Model::new(brokers, 3, vec![vec![0, 1, 2]]);
    model.follows_majority = true;
    model.run(1);
    model
}

impl Model {
    /// Lets ten seconds pass for each tick. Pods are ready while their brokers have a majority.
    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            for broker in 0..self.seen.pods.len() {
                self.start(broker);
            }
            for broker in 0..self.seen.pods.len() {
                let serves = self.has_majority() && !self.down.contains(&broker);
                if self.seen.pods[broker].ready != serves {
                    self.set_ready(broker, serves);
                }
            }

            self.seconds += 10;
            self.refresh_statuses();
            self.reconcile(usize::MAX, false);
        }
    }

    fn apply(&mut self, flaw: Option<Flaw>) {
        self.flaw = flaw;
        self.change_template();
    }

    /// Returns to the first template. The pods that are left of it are current again.
    fn take_back(&mut self) {
        self.apply(None);
        let pods = self.seen.pods.iter_mut().zip(&self.flaws);
        pods.for_each(|(pod, flaw)| pod.current = flaw.is_none());
    }

    fn stall(&mut self, broker: usize) {
        self.dead.insert(broker);
        self.down.insert(broker);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Apply(flaw) => self.apply(Some(flaw)),
            Step::Delete(choice) => {
                let broker = choice % self.seen.pods.len();
                self.create_pod(broker);
                self.down.insert(broker);
            }
            Step::Stall(choice) => self.stall(choice % self.seen.pods.len()),
            Step::ResumeAll => self.dead.clear(),
            Step::Wait(ticks) => self.tick(ticks),
        }
        self.tick(1);
    }

    fn progress(&mut self) -> Reason {
        self.plan().conditions.iter().find(|c| c.kind == "Progressing").unwrap().reason
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn bad_templates_never_take_a_majority_and_undoing_them_is_enough(
        brokers in prop::sample::select(&[3_usize, 4, 5, 7][..]),
        steps in steps(),
        is_taken_back: bool,
    ) {
        let mut model = cluster(brokers);
        let has_deleted = steps.iter().any(|step| matches!(step, Step::Delete(_)));
        steps.into_iter().for_each(|step| model.take(step));

        model.dead.clear();
        model.tick(3);
        for voters in model.groups.iter().map(|group| &group.voters) {
            let running = voters.iter().filter(|at| !model.down.contains(at)).count();
            let has_majority = 2 * running > voters.len();
            prop_assert!(has_majority || has_deleted, "{voters:?} with {:?}", model.flaws);
        }
        let has_flaws = model.flaws.iter().any(Option::is_some);
        let plan = model.plan();
        prop_assert!(!has_flaws || !plan.outlook.has_all_pods && !plan.is_rolled_out);

        if is_taken_back { model.take_back() } else { model.apply(None) }
        model.tick(10 * brokers);
        prop_assert!(model.down.is_empty() && model.outdated().is_empty(), "{:?}", model.flaws);
        prop_assert_eq!(model.progress(), Reason::Settled);
    }
}

#[test]
fn a_new_pod_that_stays_unready_beside_a_majority_keeps_the_old_ones_in_a_later_outage() {
    let mut model = cluster(3);
    model.apply(Some(Flaw::NeverReady));
    model.tick(6);

    model.stall(1);
    model.tick(12);
    assert_eq!(model.outdated(), [0, 1]);
}

#[test]
fn a_second_bad_template_during_an_outage_is_tried_on_the_victim_of_the_first() {
    let mut model = cluster(3);
    model.apply(Some(Flaw::Crashes));
    model.tick(2);
    model.stall(1);
    model.tick(6);

    model.apply(Some(Flaw::CannotStart));
    model.tick(6);
    assert_eq!(model.flaws, [None, None, Some(Flaw::CannotStart)]);
}

#[test]
fn taking_a_template_back_ends_an_outage_of_any_length() {
    for flaw in [Flaw::Crashes, Flaw::NeverReady, Flaw::LacksVolume] {
        let mut model = cluster(3);
        for step in [Step::Apply(flaw), Step::Delete(1), Step::Wait(60)] {
            model.take(step);
        }

        model.take_back();
        model.tick(30);
        assert!(model.down.is_empty(), "{:?}", model.flaws);
    }
}

#[test]
fn a_corrected_template_ends_an_outage_in_which_all_brokers_crash() {
    for brokers in [3, 5] {
        let mut model = cluster(brokers);
        model.flaws.fill(Some(Flaw::Crashes));
        model.down.extend(0..brokers);
        model.tick(60);

        model.apply(None);
        model.tick(10 * brokers);
        assert!(model.down.is_empty(), "{:?}", model.flaws);
    }
}

#[test]
fn a_roll_lasts_until_its_last_pod_is_ready() {
    for brokers in [3, 5] {
        let mut model = cluster(brokers);
        model.apply(None);
        while !model.outdated().is_empty() {
            model.tick(1);
        }
        assert_eq!(model.progress(), Reason::Rolling);

        model.tick(1);
        assert_eq!(model.progress(), Reason::Settled);
        model.stall(0);
        model.tick(1);
        assert_eq!(model.progress(), Reason::Settled, "a later failure is no roll");
    }
}

#[test]
fn a_stalled_pod_stays_while_the_successor_of_an_absent_one_cannot_start() {
    let mut model = cluster(5);
    let flawed = Step::Apply(Flaw::CannotStart);
    for step in [Step::Stall(0), Step::Wait(2), flawed, Step::Stall(1), Step::Wait(10)] {
        model.take(step);
    }
    assert_eq!(model.flaws[1], None);
}
