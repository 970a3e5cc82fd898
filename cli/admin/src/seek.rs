//! The offsets to which a seek leads, and what it repeats and skips.

use crate::groups::{self, CONCURRENT_MAX};
use crate::modes::adopted_group;
use crate::redrive::read_by;
use crate::survey::partition_count;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::time::Duration;
use tonic::{Code, Status};
use weir_client::consumer::{self, From};
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::seek_request::To;
use weir_proto::v1::subscriber_client::SubscriberClient;

/// Time within which the leader of a partition must move a position.
const SEEK_WITHIN: Duration = Duration::from_secs(10);

/// Returns the offset of a position in a partition, with the ends of its log.
async fn resolve(
    client: &Client,
    topic: &str,
    partition: u32,
    to: From,
) -> Result<(u64, v1::ListOffsetsResponse), Error> {
    let time_ms = if let From::Time(time_ms) = to { Some(time_ms) } else { None };
    let log = consumer::offsets(client, topic, partition, time_ms).await?;
    let offset = match to {
        From::Earliest => log.start_offset,
        From::Time(_) => log.offset,
        From::Offset(offset) => offset.min(log.high_watermark).max(log.start_offset),
        _ => log.high_watermark,
    };
    Ok((offset, log))
}

/// Returns the offset of a position in each partition of a topic.
pub async fn positions(client: &Client, topic: &str, to: From) -> Result<v1::GroupTopic, Error> {
    let found = client.topic(topic, v1::Action::Read).await?;
    let position = |partition: u32| async move {
        let (offset, _) = resolve(client, topic, partition, to).await?;
        Ok::<_, Error>(v1::GroupOffset { partition, offset: offset as i64 })
    };
    let all = stream::iter(0..found.partitions.len() as u32).map(position).buffered(CONCURRENT_MAX);
    Ok(v1::GroupTopic { name: found.name, offsets: all.try_collect().await? })
}

/// What a seek moves, by its full name.
#[derive(Clone, Debug)]
pub enum Target {
    Subscription(String),
    /// A consumer group, in the partitions in which it has committed.
    Group(String),
}

/// A seek of all partitions, or of those with a topic or a number.
#[derive(Clone, Debug)]
pub struct Seek {
    pub target: Target,
    pub to: From,
    /// Full name.
    pub topic: Option<String>,
    pub partition: Option<u32>,
}

/// The effect of a seek in one partition, in offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Move {
    pub topic: String,
    pub partition: u32,
    pub from: u64,
    pub to: u64,
    pub end: u64,
    /// Unacknowledged messages before the seek.
    pub backlog: u64,
    /// Acknowledged messages after `from`.
    acked_above: u64,
    /// Acknowledged messages after `to` that a snapshot restores.
    acked_after: u64,
    /// Offset from which the log fits into the quota of bytes, if the leader reports it.
    quota_start: Option<u64>,
    /// End of the log, which is after `end` if an open transaction holds records back.
    log_end: u64,
    /// Offsets before `log_end` that an open transaction holds back.
    held_back: u64,
    /// Records of aborted transactions from `from` on, if the leader reports them.
    aborted: Option<u64>,
    /// Upper bound for the size of the log.
    log_bytes: u64,
    topic_id: u64,
}

impl Move {
    /// Returns the move to a snapshot, or else to the start of the log, from the report of a leader.
    pub fn reported(
        log: &v1::PartitionStatus,
        own: &v1::SubscriptionStatus,
        snapshot: Option<&v1::SubscriptionStatus>,
    ) -> Self {
        Self {
            topic: log.topic.clone(),
            partition: log.partition,
            from: own.position,
            to: snapshot.map_or(log.start_offset, |snapshot| snapshot.position),
            end: log.high_watermark,
            backlog: own.backlog,
            acked_above: own.acked_above,
            acked_after: snapshot.map_or(0, |snapshot| snapshot.acked_above),
            quota_start: own.quota_start_offset,
            log_end: log.high_watermark,
            held_back: log.held_back,
            aborted: own.aborted,
            log_bytes: log.log_bytes + log.archived_bytes,
            topic_id: 0,
        }
    }

    /// Returns the number of acknowledged messages that are delivered again.
    pub fn repeated(&self) -> u64 {
        self.from.saturating_sub(self.to) + self.acked_above.min(self.backlog_after())
    }

    /// Returns the number of unacknowledged messages that are never delivered.
    pub fn skipped(&self) -> u64 {
        self.to.saturating_sub(self.from).min(self.backlog)
    }

    pub fn backlog_after(&self) -> u64 {
        self.end.saturating_sub(self.to).saturating_sub(self.acked_after)
    }

    /// Returns the number of messages from an offset on that are unacknowledged after the seek.
    fn unacked_from(&self, offset: u64) -> u64 {
        self.log_end.max(self.end).saturating_sub(offset).saturating_sub(self.acked_after)
    }

    /// Returns true if the log from an offset on exceeds the quota of bytes after the seek, or
    /// `None` if the leader does not say.
    fn exceeds_bytes_from(&self, offset: u64, is_queue: bool) -> Option<bool> {
        // Only in a queue, acknowledged messages take no room.
        let free = if is_queue { self.acked_after } else { 0 };
        self.quota_start.map(|start| offset + free < start)
    }

    /// Returns true if the backlog may fill a quota after the seek. The quota can then remove any
    /// message: the seek ends the leases that protect some, and later leases protect others.
    fn fills(&self, quota: &v1::BacklogQuota, is_queue: bool) -> bool {
        let unacked = self.unacked_from(self.to);
        let exceeds_bytes = |most| {
            let reported = self.exceeds_bytes_from(self.to, is_queue);
            reported.unwrap_or(unacked > 0 && self.log_bytes >= most)
        };
        quota.messages.is_some_and(|most| unacked >= most) || quota.bytes.is_some_and(exceeds_bytes)
    }

    /// Returns true if a quota removes the oldest unacknowledged message after a seek back.
    fn displaces_backlog(&self, quota: &v1::BacklogQuota, is_queue: bool) -> bool {
        // A quota counts no aborted records, and an open transaction may be aborted yet.
        let Some(aborted) = self.aborted else { return false };
        let counted_from = self.from + aborted + self.held_back;

        let exceeds = quota.messages.is_some_and(|most| self.unacked_from(counted_from) > most)
            || self.exceeds_bytes_from(counted_from, is_queue) == Some(true);
        self.backlog > 0 && self.to <= self.from && exceeds
    }

    /// Returns false if `repeated` and `skipped` are upper bounds, because it is unknown on which
    /// side of the new position the acknowledged messages are.
    pub fn is_exact(&self) -> bool {
        self.acked_above == 0 || self.to <= self.from.saturating_add(1) || self.to == self.end
    }
}

/// What the limits of a subscription do to the messages that a seek brings back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitWarning {
    pub text: String,
    /// True if the quota is known to drop a message that was never acknowledged.
    pub loses_backlog: bool,
}

/// Returns the warning for a seek, if the subscription or its policy limits the backlog. `moves`
/// is empty if they are unknown.
pub fn limit_warning(of: &v1::Subscription, moves: &[Move]) -> Option<LimitWarning> {
    let spec = of.effective_spec().filter(|_| !of.topics.is_empty())?;
    let dropping = spec.backlog_quota.filter(|quota| !quota.refuse_publish);
    let is_queue = of.queue.is_some();
    let may_fill = dropping.is_some_and(|quota| {
        moves.is_empty() || moves.iter().any(|one| one.fills(&quota, is_queue))
    });
    let is_limited = spec.message_ttl_ms.is_some() || spec.backlog_quota.is_some();
    let brings_back = moves.is_empty() || moves.iter().any(|one| one.repeated() > 0);
    if !(may_fill || (is_limited && brings_back)) {
        return None;
    }

    // Offsets say little about the messages that a filter selects, and dead letters are not lost.
    let selects_all =
        spec.filter.is_empty() && spec.selector.is_empty() && spec.routing_keys.is_empty();
    let has_dead_letters = !spec.dead_letter_topic.is_empty()
        || of.effective_queue().is_some_and(|queue| queue.dead_letters.is_some());
    let loses_backlog = dropping
        .filter(|_| selects_all && !has_dead_letters)
        .is_some_and(|quota| moves.iter().any(|one| one.displaces_backlog(&quota, is_queue)));

    let effect = if loses_backlog {
        "The quota will then drop messages that were never acknowledged."
    } else if may_fill {
        "The quota can then remove messages that were never acknowledged."
    } else {
        "At these limits, messages are removed or publishes are refused."
    };
    let policy = of.policy.as_ref().map(|policy| format!(" and its queue policy {}", policy.name));
    let text = format!(
        "The messages that this seek brings back count for the limits of {}{}. {effect} \
         `weir subscription describe` shows the limits; raise them before a seek.",
        of.name,
        policy.unwrap_or_default()
    );
    Some(LimitWarning { text, loses_backlog })
}

fn refused(code: Code, reason: &str, message: String) -> Error {
    Error::Refused { code, reason: reason.to_owned(), message }
}

impl Seek {
    /// Returns what the seek would do now. An offset must be in the log of each partition.
    pub async fn preview(&self, client: &Client) -> Result<Vec<Move>, Error> {
        let mut moves = self.present(client).await?;
        moves.retain(|one| {
            self.topic.as_ref().is_none_or(|topic| *topic == one.topic)
                && self.partition.is_none_or(|partition| partition == one.partition)
        });
        if moves.is_empty() {
            let message = "it has no position in such a partition; check the topic and the number";
            return Err(refused(Code::InvalidArgument, "PARTITION", message.to_owned()));
        }
        let completed = stream::iter(moves).map(|one| self.complete(client, one));
        completed.buffered(CONCURRENT_MAX).try_collect().await
    }

    /// Returns the present position in each partition.
    async fn present(&self, client: &Client) -> Result<Vec<Move>, Error> {
        let mut moves = Vec::new();
        match &self.target {
            Target::Group(name) => {
                let group = groups::find(client, name).await?.and_then(|found| found.group);
                let missing = format!("group {name} does not exist");
                let group = group.ok_or_else(|| refused(Code::NotFound, "NOT_FOUND", missing))?;
                for v1::GroupTopic { name, offsets } in group.topics {
                    for v1::GroupOffset { partition, offset } in offsets {
                        let from = u64::try_from(offset).unwrap_or(0);
                        moves.push(Move {
                            topic: name.clone(),
                            partition,
                            from,
                            ..Move::default()
                        });
                    }
                }
            }
            Target::Subscription(name) => {
                let found = client.subscription(name, v1::Action::Describe).await?;
                for log in read_by(client, &found).await? {
                    let mut all = log.subscriptions.iter();
                    let Some(own) = all.find(|own| own.subscription == found.name) else {
                        continue;
                    };
                    moves.push(Move::reported(&log, own, None));
                }
                if moves.len() < partition_count(&client.cluster(), &found) {
                    let message = format!("not all leaders report the position of {name}; retry");
                    return Err(refused(Code::Unavailable, "UNAVAILABLE", message));
                }
            }
        }
        Ok(moves)
    }

    /// Adds the new position to a present one.
    async fn complete(&self, client: &Client, one: Move) -> Result<Move, Error> {
        let (to, log) = resolve(client, &one.topic, one.partition, self.to).await?;
        let v1::ListOffsetsResponse { start_offset: start, high_watermark: end, topic_id, .. } =
            log;
        if let From::Offset(offset) = self.to
            && offset != to
        {
            let message = format!(
                "offset {offset} is outside of partition {} of {}, which has the offsets {start} to \
                 {end}; choose another offset",
                one.partition, one.topic
            );
            return Err(refused(Code::OutOfRange, "OFFSET", message));
        }
        let from = one.from.max(start);
        let backlog = end.saturating_sub(from).saturating_sub(one.acked_above);
        Ok(Move { from, to, end, backlog, topic_id, ..one })
    }

    /// Moves the positions. A group moves in all partitions or in none, and only without members.
    /// If a subscription fails midway, the error says how many partitions have moved.
    pub async fn apply(&self, client: &Client) -> Result<Vec<Move>, Error> {
        let moves = self.preview(client).await?;
        let name = match &self.target {
            Target::Group(group) => return reset(client, group, moves).await,
            Target::Subscription(name) => name,
        };
        let found = client.subscription(name, v1::Action::Seek).await?;
        if let Some(group) = adopted_group(&found) {
            return reset(client, &group, moves).await;
        }
        for (done, one) in moves.iter().enumerate() {
            if let Err(error) = self.move_one(client, &found, one).await {
                let message = format!("{error}; {done} of {} partitions have moved", moves.len());
                let partly = refused(Code::Aborted, "FAILED", message);
                return Err(if done == 0 { error } else { partly });
            }
        }
        Ok(moves)
    }

    async fn move_one(
        &self,
        client: &Client,
        of: &v1::Subscription,
        one: &Move,
    ) -> Result<(), Error> {
        // Retention may move the start of the log meanwhile.
        let to = if self.to == From::Earliest { To::Earliest(true) } else { To::Offset(one.to) };
        let request = &v1::SeekRequest {
            subscription: of.name.clone(),
            subscription_id: of.id,
            topic: one.topic.clone(),
            topic_id: one.topic_id,
            partition: Some(one.partition),
            to: Some(to),
        };
        let call = |address: String| async move {
            let channel = client.channel(&address).map_err(|e| Status::internal(e.to_string()))?;
            SubscriberClient::new(channel).seek(request.clone()).await.map(drop)
        };
        client.at_leader(&one.topic, one.partition, SEEK_WITHIN, call).await
    }
}

async fn reset(client: &Client, group: &str, moves: Vec<Move>) -> Result<Vec<Move>, Error> {
    let offset = |one: &Move| v1::GroupOffset { partition: one.partition, offset: one.to as i64 };
    let topic = |of: &[Move]| v1::GroupTopic {
        name: of[0].topic.clone(),
        offsets: of.iter().map(offset).collect(),
    };
    let topics = moves.chunk_by(|a, b| a.topic == b.topic).map(topic).collect();
    groups::reset(client, group, topics).await?;
    Ok(moves)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seek_fills_a_quota_with_all_that_is_unacknowledged_afterwards() {
        let messages = |most| v1::BacklogQuota { messages: Some(most), ..Default::default() };
        let back = Move { from: 5, to: 2, end: 11, ..Move::default() };
        assert!(back.fills(&messages(9), false) && !back.fills(&messages(10), false));

        let with_open_transaction = Move { log_end: 12, ..back.clone() };
        assert!(with_open_transaction.fills(&messages(10), false));

        let bytes = v1::BacklogQuota { bytes: Some(1_000), ..Default::default() };
        let fills = |quota_start, log_bytes| {
            Move { quota_start, log_bytes, ..back.clone() }.fills(&bytes, false)
        };
        assert!(!fills(Some(2), 5_000) && fills(Some(3), 5_000));
        assert!(!fills(None, 999) && fills(None, 1_000));

        let to_snapshot = Move { to: 5, acked_after: 5, quota_start: Some(8), ..back };
        assert!(!to_snapshot.fills(&messages(2), false));
        assert!(!to_snapshot.fills(&bytes, true) && to_snapshot.fills(&bytes, false));
    }

    #[test]
    fn a_quota_displaces_the_backlog_only_if_it_reaches_the_position() {
        let messages = |most| v1::BacklogQuota { messages: Some(most), ..Default::default() };
        let back = Move { from: 5, to: 0, end: 9, backlog: 1, acked_above: 3, ..Move::default() };
        assert!(!back.displaces_backlog(&messages(3), false), "an older leader");

        let back = Move { aborted: Some(0), ..back };
        assert!(back.displaces_backlog(&messages(3), false));
        assert!(!back.displaces_backlog(&messages(4), false));
        assert!(!Move { aborted: Some(1), ..back.clone() }.displaces_backlog(&messages(3), false));
        assert!(!Move { held_back: 1, ..back.clone() }.displaces_backlog(&messages(3), false));
        assert!(!Move { to: 6, ..back.clone() }.displaces_backlog(&messages(1), false));

        let bytes = v1::BacklogQuota { bytes: Some(1_000), ..Default::default() };
        let displaces =
            |quota_start| Move { quota_start, ..back.clone() }.displaces_backlog(&bytes, false);
        assert_eq!([Some(5), Some(6), None].map(displaces), [false, true, false]);
    }

    #[test]
    fn a_warning_names_the_policy_that_limits_the_backlog() {
        let quota = v1::BacklogQuota { messages: Some(3), ..Default::default() };
        let limited = v1::SubscriptionSpec { backlog_quota: Some(quota), ..Default::default() };
        let policy =
            v1::PolicyEffect { name: "cap".into(), spec: Some(limited.clone()), queue: None };
        let (spec, topics) = (Some(Default::default()), vec!["t".to_owned()]);
        let plain = v1::Subscription { spec, topics, ..Default::default() };
        let queue = v1::Subscription { policy: Some(policy), ..plain.clone() };
        let back = Move { to: 0, end: 7, backlog: 1, acked_above: 6, ..Move::default() };
        let back = Move { aborted: Some(0), ..back };
        let forward = Move { to: 7, ..back.clone() };

        let back = [back];
        let warning = limit_warning(&queue, &back).unwrap();
        assert!(warning.loses_backlog && warning.text.contains("queue policy cap"), "{warning:?}");

        let only_warns = |of: &v1::Subscription, moves: &[Move]| {
            let warning = limit_warning(of, moves).unwrap();
            !warning.loses_backlog && warning.text.contains("never acknowledged")
        };
        let with = |spec| v1::Subscription { spec: Some(spec), ..plain.clone() };
        let filtered = v1::SubscriptionSpec { filter: "key == 'a'".into(), ..limited.clone() };
        let rescued = v1::SubscriptionSpec { dead_letter_topic: "dead".into(), ..limited };
        let without_backlog = Move { from: 7, backlog: 0, acked_above: 0, ..back[0].clone() };
        assert!(only_warns(&queue, &[]), "the moves are unknown");
        assert!(only_warns(&queue, &[without_backlog]));
        assert!(only_warns(&with(filtered), &back));
        assert!(only_warns(&with(rescued), &back));

        assert_eq!(limit_warning(&queue, &[forward]), None);
        assert_eq!(limit_warning(&plain, &back), None);
        assert_eq!(limit_warning(&v1::Subscription { topics: Vec::new(), ..queue }, &[]), None);
    }

    #[test]
    fn the_figures_of_a_move_are_exact_or_upper_bounds() {
        let (from, end) = (2, 8);
        // Each bit is an acknowledged offset. The one at the position is not acknowledged.
        for acked in (0..1_u32 << end).filter(|bits| bits & 0b111 == 0b011) {
            let is_acked = |offset: &u64| acked >> offset & 1 == 1;
            let acked_above = (from..end).filter(is_acked).count() as u64;
            let backlog = end - from - acked_above;
            for to in 0..=end {
                let one = Move { from, to, end, backlog, acked_above, ..Move::default() };
                let repeated = (to..end).filter(is_acked).count() as u64;
                let skipped = (0..to).filter(|offset| !is_acked(offset)).count() as u64;
                assert!(one.repeated() >= repeated && one.skipped() >= skipped, "{one:?}");
                let is_right = (one.repeated(), one.skipped()) == (repeated, skipped);
                assert!(is_right || !one.is_exact(), "{one:?}");
            }
        }
    }
}
