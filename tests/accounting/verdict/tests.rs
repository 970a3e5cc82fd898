//! Each rule, with a history that breaks it and a similar one that does not.

use super::RULES;
use super::ledger::Ledger;
use crate::history::*;
use crate::scenario::arrangement::*;
use crate::scenario::steps::*;
use std::time::Duration;
use weir_checker::{Log, RecordPosition};
use weir_client::proto::SubscriptionMode;

const SECOND: Duration = Duration::from_secs(1);

/// Queue 0, a delayed direct exchange, and queue 2 with the binding `red`. The consumers `a` and `b`
/// read the first queue, and `z` reads the second.
struct Case {
    arrangement: Arrangement,
    /// The pattern of all messages.
    message: Message,
    /// The pattern of all workers.
    worker: Worker,
}

impl Case {
    fn new(change: impl FnOnce(&mut Subscription)) -> Self {
        let exchange = Exchange {
            kind: ExchangeKind::Direct,
            is_delayed: true,
            bindings: vec![("red", 2)],
            alternate: None,
        };
        let queue =
            |node| Subscription { node, mode: SubscriptionMode::Shared, ..Default::default() };
        let mut subscriptions = vec![queue(0), queue(2)];
        change(&mut subscriptions[0]);

        let nodes = vec![Node::Queue, Node::Exchange(exchange), Node::Queue];
        Self {
            arrangement: Arrangement { brokers: 1, has_archive: false, nodes, subscriptions },
            message: Message::default(),
            worker: Worker { prefetch: 9, ..Default::default() },
        }
    }

    /// Asserts the rules that a history breaks. Each word of the script takes a second.
    #[track_caller]
    fn breaks(&self, script: &str, expected: &[&str]) {
        let mut history = History::default();
        let mut names = Vec::new();
        for word in script.split(' ') {
            history.end += SECOND;
            match word.split_once(':') {
                Some((name, action)) => self.consume(&mut history, &mut names, name, action),
                None => self.act(&mut history, word),
            }
        }

        let ledger = Ledger::new(&self.arrangement, &history);
        let broken = RULES.iter().filter(|(_, rule)| !rule(&ledger).is_empty());
        let report = super::report(&self.arrangement, &history).unwrap_or_default();
        assert_eq!(Vec::from_iter(broken.map(|(name, _)| *name)), expected, "{script}{report}");
    }

    fn act(&self, history: &mut History, word: &str) {
        let now = history.end;
        let message =
            |receipt| Message { sent: now, receipt: Some((now, receipt)), ..self.message.clone() };
        let survey = Survey { period: now..now, ..Default::default() };

        match word {
            "wait" => history.end += 10 * SECOND,
            "confirmed" => history.messages.push(message(Receipt::Confirmed)),
            "nacked" => history.messages.push(message(Receipt::Nacked)),
            "aborted" => history.messages.push(message(Receipt::Aborted(String::new()))),
            "unknown" => history.messages.push(message(Receipt::Unknown(String::new()))),
            "empty" => history.surveys.push(Survey { backlogs: [(0, 0)].into(), ..survey }),
            "gone" => history.surveys.push(Survey { missing: [0].into(), ..survey }),
            "redrive" => {
                history.redrives.push(Redrive { subscription: 0, begun: now, is_complete: true })
            }
            "stop" | "kill" => {
                history.end += 10 * SECOND;
                let fault = if word == "stop" { Fault::Stop } else { Fault::Kill };
                let recovered = history.end;
                history.outages.push(Outage {
                    brokers: vec![0],
                    fault,
                    begun: now,
                    down: now..recovered,
                    recovered,
                });
            }
            _ => {
                let ids =
                    word.strip_prefix("log").unwrap().bytes().map(|digit| (digit - b'0').into());
                let records = (0..).zip(ids).collect();
                history
                    .logs
                    .insert(0, vec![Log { of: String::new(), partition: 0, start: 0, records }]);
            }
        }
    }

    /// `ack0` receives message 0 and acknowledges it. `ack0'` has the flag `redelivered`.
    fn consume<'a>(
        &self,
        history: &mut History,
        names: &mut Vec<&'a str>,
        name: &'a str,
        action: &str,
    ) {
        let now = history.end;
        let consumer = names.iter().position(|known| *known == name).unwrap_or_else(|| {
            let worker = Worker { subscription: (name == "z").into(), ..self.worker.clone() };
            history.consumers.push(Consumer {
                worker,
                opened: now,
                attached: Some(now),
                ..Default::default()
            });
            names.push(name);
            names.len() - 1
        });
        let Some(digit) = action.find(char::is_numeric) else { return assert_eq!(action, "join") };
        let message: MessageId = action[digit..=digit].parse().unwrap();

        let mut committed_with = None;
        let reaction = match &action[..digit] {
            "ack" => Reaction::Settle(Settlement::Ack),
            "requeue" => Reaction::Settle(Settlement::Requeue),
            "reject" => Reaction::Settle(Settlement::Reject),
            "hold" => Reaction::Hold,
            "crash" => {
                history.consumers[consumer].left = Some(now);
                history.consumers[consumer].ending = Some((now, Ending::CrashedOn(message)));
                names[consumer] = "";
                Reaction::Crash
            }
            verb @ ("commit" | "abort") => {
                committed_with = Some(history.messages.len());
                self.act(history, if verb == "commit" { "confirmed" } else { "aborted" });
                // The exchange has no binding for the output.
                history.messages.last_mut().unwrap().node = 1;
                Reaction::Settle(Settlement::Ack)
            }
            other => panic!("{other}"),
        };

        let content = Content {
            message,
            is_redelivered: Some(action.ends_with('\'')),
            position: Some(RecordPosition { partition: 0, offset: message as u64 }),
            ..Default::default()
        };
        let reaction = Some((now + SECOND / 2, reaction));
        history.deliveries.push(Delivery {
            consumer,
            content,
            received: now,
            reaction,
            committed_with,
        });
        history.end += SECOND / 2;
    }
}

#[test]
fn a_confirmed_or_delivered_message_must_be_acknowledged() {
    let case = Case::new(|_| {});
    case.breaks("confirmed a:ack0 unknown", &[]);
    case.breaks("confirmed", &["lost"]);
    case.breaks("confirmed gone", &["lost"]);
    case.breaks("unknown a:requeue0", &["lost"]);
    case.breaks("confirmed a:abort0", &["lost"]);
}

#[test]
fn a_filter_owes_only_what_it_selects() {
    let case = Case::new(|queue| queue.filter = Some("red"));
    case.breaks("confirmed", &[]);
    case.breaks("confirmed a:ack0", &["unexpected"]);
}

#[test]
fn a_transaction_is_whole_or_absent() {
    let mut case = Case::new(|_| {});
    case.message.is_transactional = true;
    case.breaks("unknown unknown", &[]);
    case.breaks("unknown unknown a:ack0", &["lost"]);
    case.breaks("aborted a:ack0", &["unexpected"]);
}

#[test]
fn a_dead_letter_is_owed_and_needs_a_cause() {
    let case = Case::new(|queue| queue.dead_letters = Some(2));
    case.breaks("confirmed a:reject0 z:ack0", &[]);
    case.breaks("confirmed a:reject0 kill b:ack0'", &[]);
    case.breaks("confirmed a:reject0", &["lost"]);
    case.breaks("confirmed a:ack0 z:ack0", &["unexpected"]);
}

#[test]
fn a_redriven_message_is_owed_again() {
    let case = Case::new(|queue| queue.dead_letters = Some(2));
    case.breaks("confirmed a:reject0 z:ack0 redrive a:reject0", &[]);
    case.breaks("confirmed a:reject0 redrive z:ack0", &[]);
    case.breaks("confirmed a:reject0 z:ack0 redrive", &["lost"]);
}

#[test]
fn a_redrive_moves_a_dead_letter_out_of_its_queue_and_loses_none() {
    let case = Case::new(|queue| queue.dead_letters = Some(2));
    case.breaks("confirmed a:reject0 z:hold0 redrive a:ack0", &[]);
    case.breaks("confirmed a:reject0 redrive", &["lost"]);
    case.breaks("confirmed a:reject0 redrive a:reject0", &["lost"]);
}

#[test]
fn a_redrive_frees_the_prefetch_of_a_held_dead_letter() {
    let mut case = Case::new(|queue| queue.dead_letters = Some(2));
    case.worker.prefetch = 1;
    case.breaks("confirmed a:reject0 z:hold0 redrive a:reject0 z:ack0", &[]);
}

#[test]
fn a_dead_letter_is_routed_and_delayed_like_a_publish() {
    let mut case = Case::new(|queue| queue.dead_letters = Some(1));
    case.message.envelope.cc = Some("red");
    case.message.envelope.exchange_delay = Some(5 * SECOND);
    case.breaks("confirmed a:reject0 wait z:ack0", &[]);
    case.breaks("confirmed a:reject0 wait", &["lost"]);
    case.breaks("confirmed a:reject0 z:ack0", &["unexpected"]);

    case.arrangement.subscriptions[0].dead_letter_key = Some("blue");
    case.breaks("confirmed a:reject0 wait", &[]);
}

#[test]
fn a_lifetime_starts_after_the_delay() {
    let mut case = Case::new(|queue| {
        queue.message_ttl = Some(8 * SECOND);
        queue.dead_letters = Some(2);
    });
    case.message.envelope.scheduled_in = Some(8 * SECOND);
    case.breaks("confirmed wait wait z:ack0", &[]);
    case.breaks("confirmed wait z:ack0 wait", &["unexpected"]);
}

#[test]
fn a_bound_drops_only_the_oldest_messages_that_no_consumer_can_take() {
    let mut case = Case::new(|queue| queue.bound = Some(Bound::DropOldest { messages: 1 }));
    case.breaks("confirmed confirmed a:ack1", &[]);
    case.breaks("confirmed confirmed a:ack0", &["lost"]);
    case.breaks("a:join confirmed confirmed a:ack1", &["passed-over"]);

    case.arrangement.brokers = 3;
    case.breaks("a:join confirmed confirmed a:ack1", &[]);
}

#[test]
fn only_a_full_queue_refuses() {
    let case = Case::new(|queue| queue.bound = Some(Bound::RefuseMessages(1)));
    case.breaks("confirmed a:ack0 nacked", &[]);
    case.breaks("confirmed a:ack0 empty nacked", &["refused"]);
}

#[test]
fn only_the_cause_of_crashes_reaches_the_delivery_limit() {
    let case = Case::new(|queue| queue.delivery_limit = Some(2));
    case.breaks("confirmed confirmed a:crash0 a:crash0' a:crash0' a:ack1'", &[]);
    case.breaks("confirmed confirmed a:crash0 a:crash0' a:crash0'", &["lost"]);
}

#[test]
fn a_queue_expires_only_by_disuse_and_after_its_dead_letters() {
    let mut case = Case::new(|queue| {
        queue.expire_after = Some(8 * SECOND);
        queue.dead_letters = Some(2);
    });
    case.breaks("confirmed wait gone", &[]);
    case.breaks("a:join stop wait gone", &[]);
    case.breaks("a:join stop gone", &["deleted-early"]);
    case.breaks("a:join wait gone", &["deleted-early"]);

    case.arrangement.subscriptions[0].message_ttl = Some(SECOND);
    case.breaks("wait confirmed wait gone", &[]);
    case.breaks("confirmed wait gone", &["lost"]);
}

#[test]
fn a_standby_begins_with_the_oldest_unacknowledged_message() {
    let mut case = Case::new(|queue| queue.mode = SubscriptionMode::Failover);
    case.arrangement.brokers = 3;
    case.breaks("confirmed confirmed a:hold0 b:ack0' b:ack1", &[]);
    case.breaks("confirmed confirmed a:hold0 b:ack1 b:ack0'", &["overtaken"]);
}

#[test]
fn inputs_are_committed_once_and_in_order() {
    let mut case = Case::new(|queue| queue.mode = SubscriptionMode::KeyShared);
    case.worker.protocol = Protocol::Receive;
    case.breaks("confirmed confirmed a:abort0 a:abort1 a:commit0' a:commit1'", &[]);
    case.breaks("confirmed confirmed a:abort0 a:commit1 a:commit0'", &["wrong-commit"]);
    case.breaks("confirmed a:commit0 a:commit0'", &["wrong-commit"]);
}

#[test]
fn leases_are_exclusive_and_within_the_prefetch() {
    let mut case = Case::new(|_| {});
    case.worker.prefetch = 1;
    case.breaks("confirmed confirmed a:ack0 a:hold1 kill b:ack1'", &[]);
    case.breaks("confirmed confirmed a:hold0 a:ack1 kill b:ack0'", &["over-prefetch"]);
    case.breaks("confirmed a:hold0 b:ack0'", &["held-twice"]);
}

#[test]
fn the_flag_redelivered_errs_only_after_a_kill_and_only_to_caution() {
    let case = Case::new(|_| {});
    case.breaks("confirmed kill a:ack0'", &[]);
    case.breaks("confirmed stop a:ack0'", &["wrongly-flagged"]);
    case.breaks("confirmed a:ack0 kill b:ack0", &["duplicated"]);
}

#[test]
fn a_log_has_each_message_once_and_in_order() {
    let case = Case::new(|_| {});
    let after_two = |rest| format!("confirmed confirmed a:ack0 a:ack1 {rest}");
    case.breaks(&after_two("log01"), &[]);
    case.breaks(&after_two("redrive log010"), &[]);
    for log in ["log0", "log10", "log011"] {
        case.breaks(&after_two(log), &["wrong-log"]);
    }
}
