//! Carries the requests of a [`Taker`] to the gates of all brokers.

use super::Archiver;
use super::messages::QuestionKind;
use crate::ArchiveError;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use weir_core::archive::points::taker::Taker;
use weir_core::archive::points::verdict::Point;
use weir_core::archive::points::{Answer, CallId, Request};
use weir_core::ids::BrokerId;
use weir_core::node::Node;
use weir_core::shards::FIRST_SHARD;

/// The controller does not ask a broker that has been silent for this long, ms.
const SILENCE_MS: u64 = 400;

impl Archiver {
    /// Pauses the cluster until a pause is exact, or no attempt is left. It needs no bucket.
    pub async fn pause(&self) -> Result<Point, ArchiveError> {
        let usual = self.settings.points;
        let limits = self.shared.lock().pause_limits.unwrap_or(usual);
        let mut taker = Taker::new(limits, self.host.random());
        let mut running = BTreeSet::new();
        let mut questions = FuturesUnordered::new();

        loop {
            // The own core takes no turn during a pause.
            if !taker.has_paused() && taker.deadline_ms() <= self.host.now_ms() {
                running = self.host.in_shard(FIRST_SHARD, |node| audible_brokers(node)).await?;
            }
            if let Some(point) = taker.advance(self.host.now_ms(), || running.clone()) {
                self.shared.lock().pause_limits = Some(limits.adapted(usual, taker.was_late()));
                return Ok(point);
            }
            for (to, call, request) in taker.take_requests() {
                questions.push(self.ask_gate_of(to, call, request));
            }

            let wait_ms = taker.deadline_ms().saturating_sub(self.host.now_ms());
            if questions.is_empty() {
                self.host.sleep(wait_ms).await;
            } else if let Some(Some(Some((from, call, answer)))) =
                self.host.within(wait_ms, questions.next()).await
            {
                taker.receive(from, call, answer);
            }
        }
    }

    async fn ask_gate_of(
        &self,
        broker: BrokerId,
        call: CallId,
        request: Request,
    ) -> Option<(BrokerId, CallId, Answer)> {
        let reply = self.ask(broker, QuestionKind::of_gate(call, request)).await.ok()?;
        Some((broker, call, reply.into_gate_answer()?))
    }
}

fn audible_brokers(node: &Node) -> BTreeSet<BrokerId> {
    let brokers = node.metadata().brokers.keys().copied().map(BrokerId);
    brokers.filter(|id| *id == node.broker() || !node.is_silent(*id, SILENCE_MS)).collect()
}
