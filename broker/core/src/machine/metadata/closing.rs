//! Deletions whose conditions only the leaders of partitions can check. Each leader keeps its
//! partition as it has found it until the attempt ends, and the last agreement deletes.

use super::command::{
    Answer, BeginClosing, DeleteQueue, ExpireSubscription, MetadataError, VoteOnClosing, invalid,
};
use super::state::{Closing, Conditions, MetadataState, Obstacle, Topic};

impl MetadataState {
    /// The log of a queue's delayed messages, if they count for the conditions of its deletion.
    fn counted_schedule(&self, queue: &str, conditions: Conditions) -> Option<&Topic> {
        self.schedule_of(self.topics.get(queue)?).filter(|_| conditions.if_empty)
    }

    pub(super) fn begin_closing(&mut self, change: &BeginClosing) -> Result<Answer, MetadataError> {
        let BeginClosing { name, id, conditions, groups } = change;
        if groups.is_empty() {
            return Err(invalid(format!("no partition can agree to the deletion of {name}")));
        }
        let found = self.subscriptions.get(name);
        let found = found.filter(|found| found.id == *id && found.open_closing().is_none());
        let found = found.ok_or(MetadataError::Stale)?;
        if conditions.if_expired_at_ms.is_none() {
            self.check_only_a_queue(found)?;
        }

        // It must end with its connection, whatever the vote is. Its bindings stay for now, because
        // an exchange that is deleted with them may be on the way of its dead letters.
        if found.owner().is_some() && *conditions == Conditions::default() {
            self.subscriptions[name].is_ending = true;
        }

        let schedule = self.counted_schedule(name, *conditions).map_or(&[][..], |log| &log.groups);
        let pending = [groups, schedule].concat();

        let attempt = self.take_id();
        self.subscriptions[name].closing = Some(Box::new(Closing {
            attempt,
            conditions: *conditions,
            pending,
            obstacle: Obstacle::Undecided.into(),
        }));
        Ok(Answer::Closing(attempt))
    }

    pub(super) fn vote_on_closing(&mut self, vote: &VoteOnClosing) -> Answer {
        let Some(found) = self.subscriptions.get_mut(&vote.name) else { return Answer::Done };
        let is_open = found.open_closing().is_some_and(|open| open.attempt == vote.attempt);
        let Some(closing) = found.closing.as_mut().filter(|_| is_open) else { return Answer::Done };
        if let Some(obstacle) = vote.obstacle {
            closing.obstacle = obstacle;
            closing.pending.clear();
            return Answer::Done;
        }

        closing.pending.retain(|group| !vote.agreed.contains(group));
        if !closing.pending.is_empty() {
            return Answer::Done;
        }

        let name = vote.name.clone();
        let id = found.id;
        let conditions = closing.conditions;
        // Nobody has inspected a log of delayed messages that is newer than the attempt.
        if self.counted_schedule(&name, conditions).is_some_and(|log| log.id > vote.attempt) {
            return Answer::Done;
        }

        let deleted = match conditions.if_expired_at_ms {
            Some(at_ms) => self.expire_subscription(&ExpireSubscription { name, at_ms }),
            None => self.delete_queue(&DeleteQueue { name, id }),
        };
        // A use or a further reader that was recorded meanwhile leaves the attempt undecided.
        deleted.unwrap_or(Answer::Done)
    }
}
