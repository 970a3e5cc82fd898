//! One history of transactions for each verdict, and correct histories that must have none.

use weir_checker::transactions::TransactionEvent::{
    Aborted, Acknowledged, Begun, Committed, Committing, Published, Read,
};
use weir_checker::transactions::{TransactionEvent, TransactionHistory};
use weir_checker::{LeaseKey, Log, RecordPosition, Verdict};

/// Consecutive events of one client. A record is a letter.
type Steps = (u64, Vec<TransactionEvent<char>>);

/// Begins a transaction with the given records, and continues with `then`.
fn write(client: u64, values: &str, then: &[TransactionEvent<char>]) -> Steps {
    let mut events = vec![Begun];
    events.extend(values.chars().map(|value| Published { value }));
    events.extend_from_slice(then);
    (client, events)
}

fn commit(client: u64, values: &str) -> Steps {
    write(client, values, &[Committing, Committed])
}

fn read(client: u64, value: char, partition: u32, offset: u64) -> Steps {
    (client, vec![Read { at: RecordPosition { partition, offset }, value }])
}

/// Acknowledges the first message of the first partition.
fn ack(subscription: u64) -> TransactionEvent<char> {
    let at = RecordPosition { partition: 0, offset: 0 };
    Acknowledged { message: LeaseKey { subscription, at } }
}

fn kinds(steps: &[Steps], partitions: &[&str]) -> Vec<&'static str> {
    let mut history = TransactionHistory::default();
    for (client, events) in steps {
        events.iter().for_each(|event| history.push(*client, event.clone()));
    }
    let log = |(partition, values): (u32, &&str)| {
        let records = (0..).zip(values.chars()).collect();
        Log { of: String::new(), partition, start: 0, records }
    };
    let logs: Vec<_> = (0..).zip(partitions).map(log).collect();
    history.check(&logs).0.iter().map(Verdict::kind).collect()
}

const CLEAN: [&str; 0] = [];

#[test]
fn a_correct_run_is_clean_whatever_became_of_its_unanswered_commits() {
    let steps = [
        write(1, "ab", &[Committing]),
        read(2, 'a', 0, 0),
        (1, vec![Committed]),
        write(2, "x", &[ack(0), Committing, Aborted]),
        write(2, "y", &[ack(0), Committing]),
        write(2, "cd", &[ack(0), Committing]),
        read(1, 'c', 0, 1),
        write(1, "e", &[ack(1), Committing, Committed]),
        write(1, "z", &[]),
    ];
    assert_eq!(kinds(&steps, &["ace", "bd"]), CLEAN);
}

#[test]
fn transactions_of_different_ids_may_reach_partitions_in_different_orders() {
    assert_eq!(kinds(&[commit(1, "ab"), commit(2, "cd")], &["ac", "db"]), CLEAN);
    let dependent = [commit(1, "ab"), read(2, 'a', 0, 0), commit(2, "cd")];
    assert_eq!(kinds(&dependent, &["ac", "db"]), CLEAN);
}

#[test]
fn a_part_of_a_transaction_is_torn() {
    assert_eq!(kinds(&[commit(1, "ab")], &["a", ""]), ["torn"]);
    assert_eq!(kinds(&[write(1, "ab", &[Committing])], &["a", ""]), ["torn"]);
}

#[test]
fn committed_records_are_stored_once_and_no_others() {
    assert_eq!(kinds(&[commit(1, "a")], &[""]), ["lost"]);
    assert_eq!(kinds(&[commit(1, "a")], &["aa"]), ["duplicated"]);
    assert_eq!(kinds(&[commit(1, "a")], &["ab"]), ["invented"]);
}

#[test]
fn a_read_of_what_is_never_committed_is_an_aborted_read() {
    for end in [&[Committing, Aborted][..], &[Committing]] {
        assert_eq!(kinds(&[write(1, "a", end), read(2, 'a', 0, 0)], &[""]), ["aborted-read"]);
    }
}

#[test]
fn a_read_at_a_provisional_position_is_an_intermediate_read() {
    let steps = [commit(1, "ab"), read(2, 'b', 0, 0)];
    assert_eq!(kinds(&steps, &["ab"]), ["intermediate-read"]);
}

#[test]
fn commits_of_one_id_in_another_order_are_a_cycle() {
    assert_eq!(kinds(&[commit(1, "ab"), commit(1, "cd")], &["ac", "db"]), ["cycle"]);
    let apart = [commit(1, "a"), commit(1, "b"), commit(2, "x"), commit(1, "c")];
    assert_eq!(kinds(&apart, &["cxa", "b"]), ["cycle"]);
}

#[test]
fn transactions_that_read_from_each_other_are_a_cycle() {
    let steps = [
        write(1, "a", &[]),
        read(2, 'a', 0, 0),
        commit(2, "b"),
        read(1, 'b', 1, 0),
        (1, vec![Committing, Committed]),
    ];
    assert_eq!(kinds(&steps, &["a", "b"]), ["undecided-seen", "cycle"]);
}

#[test]
fn an_input_of_two_commits_is_a_double_ack() {
    let steps = [
        commit(1, "a"),
        write(2, "b", &[ack(0), Committing, Committed]),
        write(3, "c", &[ack(0), Committing]),
    ];
    assert_eq!(kinds(&steps, &["a", "bc"]), ["double-ack"]);
}

#[test]
fn a_stored_record_of_an_aborted_transaction_is_resurrected() {
    assert_eq!(kinds(&[write(1, "a", &[Committing, Aborted])], &["a"]), ["resurrected"]);
}

#[test]
fn a_record_that_is_visible_before_its_commit_is_seen_undecided() {
    let steps = [write(1, "a", &[]), read(2, 'a', 0, 0), (1, vec![Committing, Committed])];
    assert_eq!(kinds(&steps, &["a"]), ["undecided-seen"]);
    assert_eq!(kinds(&[write(1, "a", &[])], &["a"]), ["undecided-seen"]);
}
