//! The division of credit, with simulated leaders.

use super::*;
use proptest::prelude::*;
use std::collections::VecDeque;
use weir_engine::model::Outstanding;

fn four(messages: u32, bytes: Option<u64>) -> Shares {
    let mut shares = Shares { credit: Credit { messages, bytes }, ..Default::default() };
    (0..4).for_each(|partition| shares.open((1, partition)));
    shares.divide();
    shares
}

fn windows(shares: &Shares) -> [u64; 4] {
    [0, 1, 2, 3].map(|partition| shares.order((1, partition)).window[0])
}

fn report(number: u64, messages: u64, needs_credit: bool) -> Report {
    Report { number, leased: Outstanding { messages, bytes: 0 }, needs_credit }
}

#[test]
fn credit_moves_to_a_busy_partition_once_the_others_have_reported() {
    let mut shares = four(100, Some(u64::MAX));
    shares.delivered((1, 0), 25);
    shares.divide();
    assert_eq!(windows(&shares), [25, 6, 6, 6]);
    for key in [(1, 1), (1, 2), (1, 3)] {
        shares.reported(key, report(shares.order(key).report, 0, false));
    }
    assert_eq!(windows(&shares), [82, 6, 6, 6]);
    shares.close((1, 0));
    shares.divide();
    assert_eq!(windows(&shares), [0, 33, 33, 34]);
    assert_eq!((windows(&four(1, Some(1))), windows(&four(0, None))), ([1; 4], [0; 4]));
}

/// A leader, with the messages that are on their way to it and from it.
#[derive(Default)]
struct Leader {
    order: Order,
    backlog: u64,
    leased: u64,
    delivered: u64,
    last_posted: Order,
    last_report: Option<Report>,
    orders: VecDeque<Order>,
    reports: VecDeque<Report>,
}

impl Leader {
    fn turn(&mut self) {
        let count = self.order.window[0].saturating_sub(self.leased).min(self.backlog);
        self.backlog -= count;
        self.leased += count;
        self.delivered += count;

        let now = report(self.order.report, self.leased, self.backlog > 0);
        let floats = self.order.credit_mode != CreditMode::Fixed;
        let last = std::mem::replace(&mut self.last_report, floats.then_some(now));
        self.reports.extend(self.last_report.filter(|_| last != Some(now)));
    }

    fn take_order(&mut self) -> Option<()> {
        self.order = self.orders.pop_front()?;
        if self.order.credit_mode == CreditMode::Fixed && self.order.report > 0 {
            self.reports.push_back(report(self.order.report, self.leased, false));
        }
        self.turn();
        Some(())
    }
}

/// One consumer of five partitions. Orders are posted only if the shares announce a change.
struct Simulation {
    shares: Shares,
    leaders: [Leader; 5],
}

impl Simulation {
    fn new(messages: u32) -> Self {
        let credit = Credit { messages, bytes: None };
        let mut shares = Shares { credit, may_float: true, ..Default::default() };
        (0..5).for_each(|partition| shares.open((1, partition)));
        let mut new = Self { shares, leaders: Default::default() };
        new.change(Shares::divide);
        new
    }

    fn change(&mut self, change: impl FnOnce(&mut Shares) -> bool) {
        let is_announced = change(&mut self.shares);
        for (partition, leader) in (0..).zip(&mut self.leaders).filter(|_| is_announced) {
            let order = self.shares.order((1, partition));
            if std::mem::replace(&mut leader.last_posted, order) != order {
                leader.orders.push_back(order);
            }
        }
    }

    fn take_report(&mut self, partition: usize) -> Option<()> {
        let report = self.leaders[partition].reports.pop_front()?;
        self.change(|shares| shares.reported((1, partition as u32), report));
        Some(())
    }

    fn publish(&mut self, partition: usize, count: u64) {
        self.leaders[partition].backlog += count;
        self.leaders[partition].turn();
    }

    fn acknowledge(&mut self, partition: usize, count: u64) {
        let leader = &mut self.leaders[partition];
        leader.leased = leader.leased.saturating_sub(count);
        leader.turn();
    }

    /// Passes on all orders and reports.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            let mut step =
                |at: usize| self.leaders[at].take_order().or_else(|| self.take_report(at));
            if (0..5).filter_map(&mut step).count() == 0 {
                return;
            }
        }
        panic!("orders and reports follow each other without end");
    }

    fn held(&self) -> u64 {
        self.leaders.iter().map(|leader| leader.leased).sum()
    }
}

#[test]
fn partitions_with_backlogs_take_turns_however_long_a_message_takes() {
    for (credit, divisions_per_message) in [(1, 1), (1, 5), (2, 1), (4, 3)] {
        let mut simulation = Simulation::new(credit);
        (0..5).for_each(|partition| simulation.publish(partition, 1_000));
        for _ in 0..50 {
            for _ in 0..divisions_per_message {
                simulation.settle();
                simulation.change(Shares::divide);
            }
            simulation.settle();
            (0..5).for_each(|partition| simulation.acknowledge(partition, u64::MAX));
        }

        let fair = 10 * u64::from(credit);
        let delivered = simulation.leaders.map(|leader| leader.delivered);
        assert!(delivered.iter().all(|count| 10 * count >= 9 * fair), "{delivered:?}");
    }
}

#[test]
fn one_partition_gets_all_floating_credit_and_then_learns_that_there_is_no_more() {
    let mut simulation = Simulation::new(4);
    simulation.publish(2, 100);
    simulation.settle();

    let modes = simulation.leaders.each_ref().map(|leader| leader.order.credit_mode);
    assert_eq!(simulation.held(), 4);
    assert_eq!(modes.map(|mode| mode == CreditMode::Exhausted), [false, false, true, false, false]);
}

#[test]
fn a_drain_waits_for_credit_that_has_just_been_taken_back() {
    let mut simulation = Simulation::new(1);
    (0..5).for_each(|partition| simulation.publish(partition, 9));
    simulation.settle();

    for credit in [0, 1] {
        simulation.shares.credit.messages = credit;
        simulation.change(Shares::divide);
    }
    let modes = simulation.leaders.map(|leader| leader.last_posted.credit_mode);
    assert_eq!(modes, [CreditMode::Floating; 5]);
}

proptest! {
    #[test]
    fn a_consumer_never_holds_more_than_its_credit_and_no_message_waits_while_it_is_idle(
        credits in prop::collection::vec(prop_oneof![1..7u32, Just(50)], 1..4),
        steps in prop::collection::vec((0..5usize, 0..12), 0..200),
    ) {
        let mut simulation = Simulation::new(credits[0]);
        // Leases outlast a reduction of the credit.
        let mut held_max = 0;
        for credit in credits {
            held_max = held_max.max(u64::from(credit));
            simulation.shares.credit.messages = credit;
            simulation.change(Shares::divide);
            for &(partition, step) in &steps {
                match step {
                    0 => simulation.change(Shares::divide),
                    1 => simulation.publish(partition, 1),
                    2 => simulation.publish(partition, u64::from(credit)),
                    3..6 => simulation.acknowledge(partition, 1 + u64::from(credit) / 4),
                    6..9 => drop(simulation.leaders[partition].take_order()),
                    _ => drop(simulation.take_report(partition)),
                }
                let possible = simulation.leaders.iter().map(|l| l.leased.max(l.order.window[0]));
                prop_assert!(possible.sum::<u64>() <= held_max);
            }

            simulation.settle();
            if simulation.shares.floats {
                let room = simulation.leaders.iter().map(|l| l.order.window[0].saturating_sub(l.leased));
                prop_assert!(room.sum::<u64>() <= u64::from(credit).saturating_sub(simulation.held()));

                let waiting = simulation.leaders.iter().filter(|leader| leader.backlog > 0);
                for leader in waiting {
                    prop_assert!(simulation.held() >= credit.into());
                    prop_assert_eq!(leader.order.credit_mode, CreditMode::Exhausted);
                }
            }
        }
    }
}
