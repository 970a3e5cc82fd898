//! Lists, redrives and skips chosen dead letters. They are read without leases, and then named by
//! their offsets, so the other dead letters are not touched.

use crate::dead_letter_queue;
use crate::delivery::{self, Place};
use crate::messages::{Cause, Cursor, Event, Gap, Message};
use crate::pending::Pending;
use crate::redrive::{self, FAILED, Redriven};
use crate::words::counted;
use anyhow::Context as _;
use tonic::Code;
use weir_client::{Client, Error};
use weir_filter::redrive::Owner;
use weir_proto::v1;

/// Number of dead letters that one call can skip.
const SKIPPED_MAX: usize = 1_000;
/// Number of dead letters that cannot be returned after which a redrive ends.
const LEFT_MAX: usize = 1_000;

/// Which dead letters of a subscription are meant.
#[derive(Clone, Debug)]
pub enum Selection {
    All,
    /// Those with exactly this [`reason`].
    Reason(String),
    /// Those whose [`reason`] contains this text.
    ReasonContaining(String),
    /// The one at a place of the dead-letter topic.
    One(Place),
    /// Those of a selection before a cursor, which excludes later arrivals and re-created topics.
    Before(Box<Selection>, Cursor),
}

impl Selection {
    fn place(&self) -> Option<&Place> {
        match self {
            Self::One(place) => Some(place),
            Self::Before(selection, _) => selection.place(),
            _ => None,
        }
    }

    fn matches(&self, letter: &Message) -> bool {
        match self {
            Self::All => true,
            Self::Reason(text) => reason(letter) == *text,
            Self::ReasonContaining(text) => reason(letter).contains(text),
            Self::One(place) => letter.offset == place.offset,
            Self::Before(selection, until) => {
                let end = until.get(letter.topic_id, letter.partition);
                end.is_some_and(|end| letter.offset < end) && selection.matches(letter)
            }
        }
    }
}

/// Returns why a message is a dead letter, with the consumer's last error. It is one line, because
/// forms and terminals would change control characters.
pub fn reason(letter: &Message) -> String {
    let header = |name| {
        letter
            .record
            .header(name)
            .filter(|text| !text.is_empty())
            .map(|text| String::from_utf8_lossy(text))
    };
    let reason = header("weir-dead-reason").unwrap_or("unknown".into());
    let text = match header("weir-dead-detail") {
        Some(detail) => format!("{reason}: {detail}"),
        None => reason.into_owned(),
    };
    text.replace(char::is_control, " ")
}

/// Returns true for a dead letter of a subscription, and not of an earlier one with its name.
pub fn belongs_to(letter: &Message, subscription: &v1::Subscription, cluster_id: &str) -> bool {
    let owner = Owner { cluster_id, topic_id: letter.topic_id, subscription_id: subscription.id };
    letter.record.header(FAILED).is_some_and(|name| *name == subscription.name)
        && !owner.disowns(&letter.record)
}

/// A reader of the selected dead letters that wait for a redrive. It returns none that arrive later.
pub struct DeadLetters {
    subscription: v1::Subscription,
    cluster_id: String,
    selection: Selection,
    /// The positions of redrives, one for each present or former dead-letter topic. A dead-letter
    /// queue is its own position.
    positions: Vec<v1::Subscription>,
    /// The last is read first.
    readers: Vec<Pending>,
    /// The offsets that could not be read so far. They may hold selected dead letters.
    pub gaps: Vec<Gap>,
}

impl DeadLetters {
    /// Changes nothing, and needs no grant to do so.
    pub async fn open(client: &Client, name: &str, selection: &Selection) -> anyhow::Result<Self> {
        let subscription = client.subscription(name, v1::Action::Describe).await?;
        let cluster = client.cluster();
        let all = cluster.metadata.subscriptions.iter();
        let mut positions =
            Vec::from_iter(all.filter(|other| other.redrive_of == subscription.id).cloned());
        positions.sort_by_key(|position| position.id);

        if let Some(exchange) = dead_letter_queue::exchange_of(&subscription) {
            match dead_letter_queue::find(client, &subscription.name, exchange).await {
                Ok(queue) if position_in(&positions, &queue.name).is_none() => {
                    positions.push(queue)
                }
                Err(error) if positions.is_empty() => return Err(error),
                _ => {} // its former dead-letter topics can still be redriven
            }
        }

        let mut topics =
            Vec::from_iter(positions.iter().flat_map(|position| position.topics.clone()));
        let present = subscription.spec.clone().unwrap_or_default().dead_letter_topic;
        if !present.is_empty() && !topics.contains(&present) {
            topics.push(present);
        }
        anyhow::ensure!(
            !topics.is_empty() || subscription.queue.is_none(),
            "queue {name} has no dead-letter topic or exchange; if it holds dead letters, name the \
             queue from which they came"
        );
        anyhow::ensure!(!topics.is_empty(), "subscription {name} has no dead-letter topic");

        let mut partition = None;
        if let Some(place) = selection.place() {
            let (topic, number) = place.among(client, &topics)?;
            topics = vec![topic.name];
            partition = Some(number);
        }

        let mut readers = Vec::new();
        while let Some(topic) = topics.pop() {
            let mut reader = match position_in(&positions, &topic) {
                Some(position) => Pending::open(client, position, partition).await?,
                None => Pending::of_topic(client, &topic, partition).await?,
            };
            if let Some(place) = selection.place() {
                reader.narrow_to(place.offset);
            }
            readers.push(reader);
        }
        let cluster_id = cluster.metadata.cluster_id.clone();
        Ok(Self {
            subscription,
            cluster_id,
            selection: selection.clone(),
            positions,
            readers,
            gaps: Vec::new(),
        })
    }

    /// As [`Self::open`], and creates the positions that record a change.
    async fn open_for_change(
        client: &Client,
        name: &str,
        selection: &Selection,
    ) -> anyhow::Result<Self> {
        if !is_queue_without_topic(client, name) {
            for position in redrive::open(client, name).await? {
                redrive::progress(client, &position).await?; // waits until its leaders know it
            }
        }
        Self::open(client, name, selection).await
    }

    /// Full name of the queue from which a redrive or a skip removes the dead letters.
    pub fn queue(&self) -> Option<&str> {
        let queue = self.positions.iter().find(|position| position.redrive_of == 0)?;
        Some(&queue.name)
    }

    /// Returns the next dead letter, oldest first in each partition.
    pub async fn next(&mut self) -> Result<Option<Message>, Error> {
        while let Some(reader) = self.readers.last_mut() {
            match reader.next().await? {
                Some(Event::Message(letter)) if self.selects(&letter) => return Ok(Some(letter)),
                Some(Event::Message(_)) => {}
                // A queue deletes what is acknowledged, also ahead of this reader.
                Some(Event::Gap(Gap { cause: Cause::Deleted, .. })) if self.queue().is_some() => {}
                Some(Event::Gap(gap)) => self.gaps.push(gap),
                None => drop(self.readers.pop()),
            }
        }
        Ok(None)
    }

    fn selects(&self, letter: &Message) -> bool {
        belongs_to(letter, &self.subscription, &self.cluster_id) && self.selection.matches(letter)
    }

    async fn next_request(&mut self) -> anyhow::Result<Option<v1::MessageRequest>> {
        let Some(letter) = self.next().await? else { return Ok(None) };
        let topic = letter.topic.to_string();
        let position = position_in(&self.positions, &topic)
            .context("the dead-letter topic has changed; retry")?;
        Ok(Some(v1::MessageRequest {
            subscription: position.name.clone(),
            subscription_id: position.id,
            topic,
            topic_id: letter.topic_id,
            partition: Some(letter.partition),
            offset: letter.offset,
        }))
    }
}

/// Returns true for a queue without a dead-letter topic, which needs no new position for redrives.
fn is_queue_without_topic(client: &Client, name: &str) -> bool {
    client.cluster().subscription(name).and_then(dead_letter_queue::without_topic).is_some()
}

fn position_in<'a>(
    positions: &'a [v1::Subscription],
    topic: &String,
) -> Option<&'a v1::Subscription> {
    positions.iter().find(|position| position.topics.contains(topic))
}

/// The error for a selection without dead letters, which may be a typing mistake.
pub fn none_selected(name: &str) -> Error {
    let message = format!(
        "no such dead letter waits for a redrive; see `weir subscription dead-letters {name}`"
    );
    Error::Refused { code: Code::NotFound, reason: "NOT_FOUND".to_owned(), message }
}

/// Returns at most `max` of the selected dead letters to their topic.
pub async fn redrive(
    client: &Client,
    name: &str,
    selection: &Selection,
    max: u64,
) -> anyhow::Result<Redriven> {
    let is_all = matches!(selection, Selection::All);
    if is_all && !is_queue_without_topic(client, name) {
        return redrive::redrive(client, name, max).await;
    }

    let mut letters = DeadLetters::open_for_change(client, name, selection).await?;
    let mut done = Redriven::default();
    while done.count < max
        && !done.is_incomplete
        && let Some(letter) = letters.next_request().await?
    {
        match delivery::redrive(client, &letter).await {
            Ok(()) => done.count += 1,
            Err(error) => {
                let is_too_old = matches!(error, Error::Refused { code: Code::Unimplemented, .. });
                if is_too_old && done.count == 0 {
                    return Err(error.into());
                }
                done.left.push(format!("{}: {error}", delivery::place_text(&letter)));

                // At a full backlog, each further dead letter would wait for its own deadline.
                let is_stalled = error.is_unavailable() || matches!(error, Error::Deadline { .. });
                done.is_incomplete = is_too_old || is_stalled || done.left.len() == LEFT_MAX;
            }
        }
    }

    done.left.extend(letters.gaps.iter().map(Gap::to_string));
    anyhow::ensure!(is_all || done.count > 0 || !done.left.is_empty(), none_selected(name));
    Ok(done)
}

/// Result of skipping dead letters.
#[derive(Debug)]
pub struct Skipped {
    pub count: u64,
    /// The offsets that could not be read. They may hold selected dead letters, which still wait.
    pub gaps: Vec<Gap>,
}

/// Marks at most `max` of the selected dead letters, so that no redrive returns them. They stay in
/// a dead-letter topic, but not in a dead-letter queue.
pub async fn skip(
    client: &Client,
    name: &str,
    selection: &Selection,
    max: u64,
) -> anyhow::Result<Skipped> {
    let mut letters = DeadLetters::open_for_change(client, name, selection).await?;
    let mut selected = 0;
    let mut skipped = 0;
    loop {
        let mut batch = Vec::new();
        while selected < max
            && batch.len() < SKIPPED_MAX
            && let Some(letter) = letters.next_request().await?
        {
            batch.push(letter);
            selected += 1;
        }
        if batch.is_empty() {
            let has_unreadable =
                letters.gaps.iter().any(|gap| matches!(gap.cause, Cause::Undecodable(_)));
            anyhow::ensure!(selected > 0 || has_unreadable, none_selected(name));
            return Ok(Skipped { count: skipped, gaps: letters.gaps });
        }

        let partition = |letter: &v1::MessageRequest| (letter.topic_id, letter.partition);
        batch.sort_by_key(partition);
        let parts: Vec<_> = batch.chunk_by(|a, b| partition(a) == partition(b)).collect();
        for part in parts {
            let outcome = delivery::skip(client, part).await;
            skipped += outcome
                .with_context(|| format!("stopped after {}", counted(skipped, "dead letter")))?;
        }
    }
}
