//! The outcome of a message that some of its topics refuse. An optional topic may miss a message
//! that exceeds its limits, provided that another topic stores it.

use super::route::{Route, Target};
use crate::error::{Error, ErrorKind};
use crate::metrics::Metrics;
use std::collections::BTreeSet;
use weir_records::{Record, batch_bytes_max};

impl Route {
    /// Returns the ids of the optional topics that would refuse a message, if all other topics
    /// accept it. Counts the message as missed by them.
    pub fn excuse_refusing(&self, record: &Record, metrics: &Metrics) -> BTreeSet<u64> {
        let targets = &self.targets;
        if targets.len() == 1 || !targets.iter().any(|target| target.is_optional) {
            return BTreeSet::new();
        }

        let bytes = batch_bytes_max(std::slice::from_ref(record));
        let refusal = |target| Some((target, Target::check_limits(target, record, bytes).err()?));
        let refusals: Vec<(&Target, Error)> = targets.iter().filter_map(refusal).collect();
        let may_omit = refusals.iter().all(|(target, _)| target.is_optional);
        if !may_omit || refusals.len() == targets.len() {
            return BTreeSet::new();
        }

        for (target, error) in &refusals {
            metrics.missed_by(target.topic(), &error.message);
        }
        refusals.iter().map(|(target, _)| target.route.id).collect()
    }
}

/// Collects the outcomes of a message's copies. The caller leaves out those of deleted topics.
#[derive(Default)]
pub struct CopyOutcomes<'a> {
    stored: u32,
    failure: Option<Error>,
    missed: Vec<(&'a Target, Error)>,
}

impl<'a> CopyOutcomes<'a> {
    /// Begins with a number of copies that are stored already.
    pub fn with_stored(stored: u32) -> Self {
        Self { stored, ..Self::default() }
    }

    /// Returns true if no further copy can change the result. A full backlog is the answer that its
    /// queue has asked for, and must hide no other failure.
    pub fn is_final(&self) -> bool {
        self.failure.as_ref().is_some_and(|error| error.kind != ErrorKind::BacklogFull)
    }

    /// Adds the outcome of one copy.
    pub fn record(&mut self, target: &'a Target, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) => self.stored += 1,
            Err(error) if target.is_optional && error.kind == ErrorKind::BacklogFull => {
                self.missed.push((target, error));
            }
            Err(_) if self.is_final() => {}
            Err(error) => self.failure = Some(error),
        }
    }

    /// Returns the number of stored copies, or the error of the message. Counts the missed copies.
    pub fn finish(self, metrics: &Metrics) -> Result<u32, Error> {
        let mut outcome = self.failure.map_or(Ok(self.stored), Err);
        for (target, error) in self.missed {
            if self.stored > 0 {
                metrics.missed_by(target.topic(), &error.message);
            } else {
                outcome = outcome.and(Err(error));
            }
        }
        outcome
    }
}
