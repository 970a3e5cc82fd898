//! The votes of this broker on attempts to delete subscriptions, for the partitions that it leads.

use super::Subscriptions;
use super::closing::ATTEMPT_TIMEOUT;
use super::dispatcher::{ConsumerCommand, Resolved};
use super::positions;
use crate::auth::access::Needs;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::command::{CommandKind, VoteOnClosing};
use weir_core::machine::metadata::state::{Closing, Conditions, Obstacle, Subscription};

/// Pause between two inspections of a dispatcher.
const PAUSE: Duration = Duration::from_millis(20);
/// Time for which an attempt waits for dead letters.
const DEAD_LETTERS_TIMEOUT: Duration = Duration::from_millis(250);
/// The same if a client deletes the queue and they are moving. A busy queue always has some, so it
/// is sealed for the rest of that time.
const SEALED_TIMEOUT: Duration = Duration::from_secs(1);

impl Subscriptions {
    /// Takes part in every attempt. Never returns.
    pub(super) async fn vote_on_closings(&self) {
        let mut versions = self.engine.view.metadata.subscribe();
        let mut known = BTreeSet::new();
        loop {
            let meta = versions.borrow_and_update().clone();
            let open = meta.closing().filter_map(|s| Some((s.id, s.open_closing()?.attempt)));
            let open = BTreeSet::from_iter(open);
            for &(id, attempt) in open.difference(&known) {
                tokio::spawn(self.clone().take_part(SubscriptionId(id), attempt));
            }
            known = open;

            versions.changed().await.expect("the engine holds the sender");
        }
    }

    /// Votes until an attempt has ended.
    async fn take_part(self, id: SubscriptionId, attempt: u64) {
        let begun = Instant::now();
        let mut sealed = BTreeSet::new();
        loop {
            let meta = self.engine.view.metadata();
            let Some(found) = meta.subscription_by_id(id) else { break };
            let Some(closing) = found.open_closing().filter(|c| c.attempt == attempt) else {
                break;
            };
            if found.queue.is_some() {
                sealed.extend(closing.pending.iter().copied().map(RaftGroupId));
            }

            let vote = self.vote(found, closing, begun).await;
            let has_vote = vote.obstacle.is_some() || !vote.agreed.is_empty();
            if !has_vote || self.engine.propose(CommandKind::VoteOnClosing(vote)).await.is_err() {
                sleep(PAUSE).await;
            }
        }

        // The core would do this only at its next check. The call fails if the broker stops.
        for group in sealed {
            let _ = self.engine.driver.update_group(group, move |node| node.lift_seal(group)).await;
        }
    }

    async fn vote(&self, found: &Subscription, closing: &Closing, begun: Instant) -> VoteOnClosing {
        let name = found.name.clone();
        let mut vote = VoteOnClosing { name, attempt: closing.attempt, ..Default::default() };
        if begun.elapsed() >= ATTEMPT_TIMEOUT {
            vote.set_obstacle(Obstacle::Undecided);
            return vote;
        }

        let pending = closing.pending.iter().copied().map(RaftGroupId);
        let led = Vec::from_iter(pending.filter(|group| self.engine.view.serves(*group)));
        let is_late = begun.elapsed() >= DEAD_LETTERS_TIMEOUT;
        let is_requested = closing.conditions.if_expired_at_ms.is_none();
        let seals_early = is_late && is_requested && begun.elapsed() < SEALED_TIMEOUT;
        let checks = led.iter().map(|group| self.check(found, closing, *group, seals_early));
        let outcomes = timeout(ATTEMPT_TIMEOUT, futures::future::join_all(checks)).await;
        for (group, outcome) in led.iter().zip(outcomes.unwrap_or_default()) {
            match outcome {
                Ok(()) => vote.agreed.push(group.0),
                Err(Obstacle::Undecided) => {}
                Err(Obstacle::DeadLetters) if !is_late => {}
                Err(Obstacle::MovingDeadLetters) if !is_late || seals_early => {}
                Err(obstacle) => vote.set_obstacle(obstacle),
            }
        }
        vote
    }

    /// Checks the conditions in one partition. A queue's topic is deleted too, so it is sealed. The
    /// first inspection spares its publishers that if the attempt fails anyway.
    async fn check(
        &self,
        found: &Subscription,
        closing: &Closing,
        group: RaftGroupId,
        seals_early: bool,
    ) -> Result<(), Obstacle> {
        match self.inspect(found, closing.conditions, group).await {
            Err(Obstacle::MovingDeadLetters) if seals_early => {}
            outcome => outcome?,
        }
        if found.queue.is_none() {
            return Ok(());
        }

        self.engine.driver.seal(group, closing.attempt, 0).await.or(Err(Obstacle::Undecided))?;
        self.inspect(found, closing.conditions, group).await
    }

    async fn inspect(
        &self,
        found: &Subscription,
        conditions: Conditions,
        group: RaftGroupId,
    ) -> Result<(), Obstacle> {
        let meta = self.engine.view.recent_metadata().or(Err(Obstacle::Undecided))?;
        let topic = meta.topic_of(group).ok_or(Obstacle::Undecided)?;
        if !topic.spec.schedule_for.is_empty() {
            let position = meta.subscriptions.get(&topic.name).ok_or(Obstacle::Undecided)?;
            return self.inspect_schedule(group, SubscriptionId(position.id)).await;
        }

        // Without its grants a subscription delivers and moves nothing, and must still expire.
        let needs = Needs::of(&meta, found, &topic.name);
        if conditions.if_expired_at_ms.is_some()
            && self.engine.access.check_subscription(needs).is_err()
        {
            return Ok(());
        }

        let dispatcher = self.find_or_start(Resolved {
            name: found.name.clone(),
            topic: topic.name.clone(),
            group,
            subscription: SubscriptionId(found.id),
            spec: found.spec.clone(),
        });
        let dispatcher = dispatcher.await.or(Err(Obstacle::Undecided))?;
        let (reply, answer) = oneshot::channel();
        let sent = dispatcher.send(ConsumerCommand::Inspect(conditions, reply)).await;
        sent.or(Err(Obstacle::Undecided))?;
        answer.await.unwrap_or(Some(Obstacle::Undecided)).map_or(Ok(()), Err)
    }

    /// Fails if a delayed message is neither published nor cancelled.
    async fn inspect_schedule(
        &self,
        group: RaftGroupId,
        position: SubscriptionId,
    ) -> Result<(), Obstacle> {
        let cursor = positions::cursor(&self.engine, group, position).await;
        let (_, cursor) = cursor.or(Err(Obstacle::Undecided))?;
        let log = self.engine.view.partition(group).ok_or(Obstacle::Undecided)?;

        let is_empty = cursor.next_unacked(cursor.position()) >= log.tail.high_watermark();
        if is_empty { Ok(()) } else { Err(Obstacle::NotEmpty) }
    }
}
