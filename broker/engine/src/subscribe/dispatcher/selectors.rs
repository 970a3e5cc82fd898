//! Evaluates the selectors of single consumers, as far as [`Delivery`] asks for verdicts.

use super::read_ahead::ReadAhead;
use super::scope::{Scope, TURN};
use crate::error::{Error, ErrorKind};
use crate::runtime::view::PartitionReader;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::time::Instant;
use weir_core::delivery::{ConsumerId, Delivery, SelectorRefusal};
use weir_filter::selector::Selector;

/// The selectors of one dispatcher, in the order of their next turns.
#[derive(Default)]
pub(super) struct Selectors(VecDeque<(ConsumerId, Arc<Selector>)>);

impl Selectors {
    /// Gives a consumer its selector. It keeps the first one.
    pub(super) fn add(
        &mut self,
        delivery: &mut Delivery,
        id: ConsumerId,
        text: &str,
    ) -> Result<(), Error> {
        let is_new = self.0.iter().all(|(other, _)| *other != id);
        let Some(selector) = Selector::parse(text)?.filter(|_| is_new) else { return Ok(()) };
        delivery.make_selective(id).map_err(|refusal| {
            let kind = match refusal {
                SelectorRefusal::Ordered => ErrorKind::InvalidMode,
                SelectorRefusal::TooMany => ErrorKind::Invalid,
            };
            Error::new(kind, refusal.to_string())
        })?;
        self.0.push_back((id, Arc::new(selector)));
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Judges messages for one turn. Returns true if there may be more to do at once.
    pub(super) async fn judge(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        ahead: &mut ReadAhead,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        self.0.retain(|(id, _)| delivery.is_attached(*id));
        let begun = Instant::now();
        let mut has_judged = false;
        for _ in 0..self.0.len() {
            let (id, selector) = self.0[0].clone();
            self.0.rotate_left(1);
            while let Some(offset) = delivery.unjudged(id) {
                if !ahead.ensure_unpacked(offset, partition).await? {
                    return Ok(false);
                }
                let is_wanted = match ahead.get(offset).and_then(|batch| batch.record(offset)) {
                    Some(record) if selector.is_costly(record) => {
                        let (selector, record) = (selector.clone(), record.clone());
                        scope.engine.unpacker.at_length(move || selector.selects(&record)).await
                    }
                    record => record.is_some_and(|record| selector.selects(record)),
                };
                delivery.judge(id, offset, is_wanted);
                has_judged = true;
                if begun.elapsed() > TURN {
                    return Ok(true);
                }
            }
        }
        if delivery.unpark_for_selectors() {
            return Ok(true);
        }
        Ok(has_judged && delivery.wants() > 0 && delivery.next() < partition.tail.stable_offset())
    }
}
