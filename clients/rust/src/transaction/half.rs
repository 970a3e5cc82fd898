//! Half messages: they are stored first, and published once their producer group commits them.

use super::call::{Options, repeat};
use super::publishes::Publishes;
use crate::{Client, Error, Record};
use std::convert::Infallible;
use std::time::Duration;
use weir_proto::v1;

/// Time for which a broker waits for a question, ms. It is shorter than the limit of an attempt.
const CHECK_WAIT_MS: u32 = 5_000;
/// Time after which a group that reaches no broker logs that.
const CHECK_WITHIN: Duration = Duration::from_secs(60);

/// The schedule on which a producer group is asked about an undecided half message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checks {
    /// Time until the first check, up to a day. Default: 6 s.
    pub after: Option<Duration>,
    /// Time until the second check, 1 s to 10 min. It doubles up to 10 min. Default: 30 s.
    pub interval: Option<Duration>,
    /// Checks without a decision after which it is parked, 1 to 100. Default: 15.
    pub max: Option<u32>,
}

/// Messages that no reader sees until they are committed together.
#[derive(Clone, Debug)]
pub struct HalfMessage {
    /// The schedule of its checks.
    pub checks: Checks,
    id: String,
    publishes: Publishes,
}

impl HalfMessage {
    /// Creates an empty half message. The id has 1 to 128 bytes, and is unique in its group.
    pub fn new(id: impl Into<String>) -> Self {
        Self { checks: Checks::default(), id: id.into(), publishes: Publishes::default() }
    }

    /// Adds a record for the partition of its key.
    pub fn publish(&mut self, topic: &str, record: Record) {
        self.publishes.add(topic, None, record);
    }
}

/// Asks for the outcome of a half message.
#[derive(Clone, Debug)]
pub struct Question {
    /// Id of the half message.
    pub id: String,
    /// Number of earlier checks that were answered without a decision.
    pub checks: u32,
    /// Full name of the topic of its first record.
    pub topic: String,
    /// Its first record.
    pub record: Record,
}

/// The answer to a [`Question`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Publishes the half message.
    Commit,
    /// Discards it.
    Rollback,
    /// Its outcome is not known yet. The group is asked again.
    Unknown,
}

/// A member of a producer group. Any member can decide any half message of the group. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct ProducerGroup {
    client: Client,
    options: Options,
    name: String,
}

impl Client {
    /// Returns a [`ProducerGroup`] with the default options.
    pub fn producer_group(&self, name: &str) -> ProducerGroup {
        ProducerGroup::new(self, name, Options::default())
    }
}

impl ProducerGroup {
    /// Creates a member of a group. It calls no broker.
    pub fn new(client: &Client, name: &str, options: Options) -> Self {
        Self { client: client.clone(), options, name: name.to_owned() }
    }

    /// Stores a half message, unless the group has one with its id that is undecided or remembered.
    ///
    /// # Errors
    /// After [`Error::Deadline`] it may be stored. The group is then asked about it.
    pub async fn prepare(&self, half: HalfMessage) -> Result<(), Error> {
        let HalfMessage { checks, id, publishes } = half;
        if id.is_empty() {
            // A broker would choose another id for each attempt.
            return Err(Error::Refused {
                code: tonic::Code::InvalidArgument,
                reason: "NAME".to_owned(),
                message: "the id of the half message is empty; use 1 to 128 bytes".to_owned(),
            });
        }
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let request = v1::PrepareRequest {
            group: self.name.clone(),
            id,
            publishes: publishes.finish()?,
            check_after_ms: checks.after.map(ms),
            check_interval_ms: checks.interval.map(ms),
            checks_max: checks.max,
        };
        repeat(&self.client, self.options.timeout, &request, |mut at, request| async move {
            at.prepare(request).await
        })
        .await?;
        Ok(())
    }

    /// Publishes a half message. Fails with the reason `DECIDED` if it was rolled back.
    pub async fn commit(&self, id: &str) -> Result<(), Error> {
        self.decide(id, Decision::Commit).await
    }

    /// Discards a half message. Fails with the reason `DECIDED` if it was committed.
    pub async fn rollback(&self, id: &str) -> Result<(), Error> {
        self.decide(id, Decision::Rollback).await
    }

    async fn decide(&self, id: &str, decision: Decision) -> Result<(), Error> {
        let decision = match decision {
            Decision::Commit => v1::Decision::Commit,
            Decision::Rollback => v1::Decision::Rollback,
            Decision::Unknown => v1::Decision::Unknown,
        };
        let request = v1::DecideRequest {
            group: self.name.clone(),
            id: id.to_owned(),
            decision: decision.into(),
            wait_applied: self.options.wait_applied,
        };
        repeat(&self.client, self.options.timeout, &request, |mut at, request| async move {
            at.decide(request).await
        })
        .await?;
        Ok(())
    }

    /// Answers the checks of the group with `answer`, one after the other, until the future is
    /// dropped. It outlasts failures of brokers, and returns only a permanent error.
    pub async fn answer_checks<F: Future<Output = Decision>>(
        &self,
        mut answer: impl FnMut(Question) -> F,
    ) -> Result<Infallible, Error> {
        loop {
            for v1::CheckQuestion { id, checks, topic, message } in self.questions().await? {
                let record = message.map(Record::from).unwrap_or_default();
                let decision = answer(Question { id: id.clone(), checks, topic, record }).await;
                // It is decided already, or asked again. A lasting refusal ends the next poll.
                if let Err(error) = self.decide(&id, decision).await {
                    tracing::warn!(group = self.name, id, %error, "answering a check has failed");
                }
            }
        }
    }

    async fn questions(&self) -> Result<Vec<v1::CheckQuestion>, Error> {
        let request = v1::CheckRequest { group: self.name.clone(), wait_ms: CHECK_WAIT_MS };
        let due = repeat(&self.client, CHECK_WITHIN, &request, |mut at, request| async move {
            at.check(request).await
        });
        match due.await.map_err(Error::from) {
            Err(Error::Deadline { last, .. }) => {
                tracing::warn!(group = self.name, last, "no broker hands out checks");
                Ok(Vec::new())
            }
            due => Ok(due?.questions),
        }
    }
}
