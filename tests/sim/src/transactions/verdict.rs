//! Properties of the transactions of a recovered cluster.

use super::ledger::Content;
use super::requests::{GROUP, INPUT, Kind, OUTPUT};
use crate::{Faults, World};
use std::collections::{BTreeMap, BTreeSet};
use weir_core::ids::RaftGroupId;
use weir_core::machine::Machine;
use weir_core::machine::coordinator::transactions::requests::TransactionCounts;

/// Time after the last request within which every transaction must have ended everywhere, ms. An
/// attempt lasts 10 s, and its partition asks about it each second.
const ENDS_WITHIN_MS: u64 = 25_000;

impl World {
    /// Stops the producers, and checks that their transactions end, each wholly or not at all.
    /// Returns the numbers of those that are committed and of the others, for each producer's name.
    pub fn check_transactions(&mut self) -> BTreeMap<&'static str, [u64; 2]> {
        self.transactors().is_ending = true;
        let end = self.now + ENDS_WITHIN_MS;
        // Twice, because the last requests may be on their way, and a leader may be between terms.
        let mut calm = 0;
        while calm < 2 {
            self.run(1_000, Faults::None);
            let unfinished = self.unfinished();
            calm = if unfinished.is_empty() && self.is_whole() { calm + 1 } else { 0 };
            assert!(calm > 0 || self.now < end, "transactions do not end: {unfinished:?}");
        }
        let outputs = Vec::from_iter(self.transactors().outputs());
        let logs = Vec::from_iter(outputs.into_iter().map(|id| self.committed_in(id)));
        let numbers = |log: &[Content]| BTreeSet::from_iter(log.iter().map(|one| one.number));
        let committed = numbers(&logs[0]);
        for log in &logs {
            assert_eq!(numbers(log), committed, "a transaction is torn");
            assert_eq!(log.len(), committed.len(), "a transaction is there twice");
            self.check_order(log);
        }
        self.check_inputs(&logs[0]);
        self.check_group_offsets(&committed);
        let ledger = &mut self.transactors().ledger;
        let mut counts: BTreeMap<_, [u64; 2]> = BTreeMap::new();
        for number in 0..ledger.len() {
            let is_committed = committed.contains(&number);
            ledger.conclude(number, is_committed);
            let one = ledger.get(number);
            let is_stored = one.is_prepared && (is_committed || !one.may_be_lost);
            assert!(!is_stored || one.commits == is_committed, "{number} is lost: {one:?}");
            counts.entry(one.name).or_default()[usize::from(!is_committed)] += 1;
        }
        counts
    }

    fn unfinished(&self) -> Vec<TransactionCounts> {
        let counts =
            self.nodes().map(|node| TransactionCounts { bytes: 0, ..node.transaction_counts() });
        counts.filter(|counts| *counts != TransactionCounts::default()).collect()
    }

    /// Reads every replica of a partition. Returns what its leader has.
    fn committed_in(&mut self, id: RaftGroupId) -> Vec<Content> {
        for batch in
            self.brokers().into_iter().flat_map(|at| self.visible(at, id, 0)).collect::<Vec<_>>()
        {
            self.transactors().ledger.saw(id, &batch);
        }
        let leader = self.leader_of(id).expect("it has recovered");
        self.visible(leader, id, 0).iter().filter_map(Content::of).collect()
    }

    fn machine(&self, id: RaftGroupId) -> &Machine {
        self.leader_of(id).and_then(|at| self.group_at(at, id)).expect("it has recovered").machine()
    }

    /// The transactions of one transactional id are in the order in which they began.
    fn check_order(&mut self, log: &[Content]) {
        let ledger = &self.transactors().ledger;
        let mut last = BTreeMap::new();
        for Content { number, .. } in log.iter().filter(|c| ledger.get(c.number).kind != Kind::Half)
        {
            let before = last.insert(ledger.get(*number).name, *number);
            assert!(before < Some(*number), "transaction {number} follows {before:?}");
        }
    }

    /// Exactly the inputs of committed transactions are acknowledged, each by one of them.
    fn check_inputs(&self, log: &[Content]) {
        let all = self.transactors.as_ref().expect("the cluster has transactions");
        let state = self.machine(all.input()).partition().expect("it is one");
        let cursor = state.cursors.get(all.meta.subscriptions[INPUT].id).expect("it has started");
        let mut inputs = Vec::from_iter(log.iter().filter_map(|one| one.input));
        inputs.sort_unstable();
        let acknowledged = (0..state.next_offset).filter(|offset| cursor.is_acked(*offset));
        assert_eq!(inputs, Vec::from_iter(acknowledged), "inputs and acknowledgements differ");
    }

    /// The consumer group has exactly the offsets of Kafka's committed transactions.
    fn check_group_offsets(&self, committed: &BTreeSet<usize>) {
        let all = self.transactors.as_ref().expect("the cluster has transactions");
        let group = self.machine(all.coordinator(GROUP)).coordinator().and_then(|s| s.group(GROUP));
        assert!(group.is_none_or(|group| group.pending.is_empty()), "offsets remain pending");
        let topic = all.meta.topics[OUTPUT].id;
        for number in 0..all.ledger.len() {
            let is_kafka = matches!(all.ledger.get(number).kind, Kind::Kafka { .. });
            let has_offset = group.is_some_and(|g| g.offset(topic, number as u32).is_some());
            assert_eq!(has_offset, is_kafka && committed.contains(&number), "offset of {number}");
        }
    }
}
