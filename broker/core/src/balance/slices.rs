//! Spreads a search over many turns of the core. The search is an `async` function only so that it
//! can pause within its loops: it has no runtime, and pauses by counted work, never by time.

use super::model::{Model, ModelBuilder};
use super::search;
use super::situation::Situation;
use super::status::UnmetGoal;
use super::usage::Usage;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// The model after all steps, and the goals that remain unmet.
type Outcome = (Model, Vec<UnmetGoal>);

/// A search that has begun.
pub(super) enum SlicedSearch {
    Building(Box<ModelBuilder>),
    Stepping(Pin<Box<dyn Future<Output = Outcome> + Send>>),
}

impl SlicedSearch {
    /// Does the work of one turn. It must not be called again after it has returned the outcome.
    pub(super) fn advance(
        &mut self,
        situation: &Situation<'_>,
        usage: &Usage,
        visits: &mut usize,
    ) -> Option<Outcome> {
        match self {
            Self::Building(builder) => {
                let mut model = builder.add_slice(situation, usage, visits)?;
                let is_reliable = model.hold_unless_reliable(situation);
                let limits = *situation.limits;
                *self = Self::Stepping(Box::pin(async move {
                    let unmet = search::balance(&mut model, is_reliable, &limits).await;
                    (model, unmet)
                }));
                self.advance(situation, usage, visits)
            }
            Self::Stepping(steps) => {
                match steps.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(outcome) => Some(outcome),
                    Poll::Pending => None,
                }
            }
        }
    }
}
