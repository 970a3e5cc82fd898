//! What a client's batch passes before it may be appended, in one order for all protocols.

use super::check::{Batch, Checked, Encoding};
use super::commit::{self, Memory};
use crate::auth::access::LastTopic;
use crate::engine::{Appended, Engine};
use crate::error::Error;
use crate::names::check_not_internal;
use crate::quota::Charge;
use crate::runtime::remote::Limit;
use std::borrow::Cow;
use std::future::pending;
use weir_core::batch::{BatchError, TRANSACTIONAL};
use weir_security::Session;

/// All that distinguishes publishers.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) encoding: Encoding,
    /// Whether each batch counts as a request, and is refused if its quotas take too long.
    pub(super) is_call: bool,
}

/// Admits the batches of one principal. It repeats a decision only if the topic, the producer or
/// the grants have changed since the last batch.
pub(crate) struct Appender<'a> {
    /// borrowed by a call, for which a clone would be a large part of its cost
    pub(super) engine: Cow<'a, Engine>,
    rules: Rules,
    last_topic: LastTopic,
    /// id of the last accepted producer, with the generation of the grants
    last_producer: Option<(u64, u64)>,
}

impl<'a> Appender<'a> {
    pub(super) fn new(engine: Cow<'a, Engine>, rules: Rules) -> Self {
        Self { engine, rules, last_topic: LastTopic::default(), last_producer: None }
    }

    pub(crate) fn of_call(engine: &'a Engine, encoding: Encoding) -> Self {
        Self::new(Cow::Borrowed(engine), Rules { encoding, is_call: true })
    }

    /// Admits and appends one batch. Returns once it is committed.
    pub(crate) async fn publish(
        &mut self,
        session: &Session,
        batch: Batch,
    ) -> Result<Appended, Error> {
        let batch = self.admit(session, batch, pending()).await?;
        commit::one(&self.engine, batch, Memory::Reserve).await
    }

    /// Refuses a topic to which a session may not publish, before anything is looked up.
    pub(crate) fn authorize(&mut self, session: &Session, topic: &str) -> Result<(), Error> {
        check_not_internal(topic)?;
        self.engine.access.authorize_batch(session, topic, &mut self.last_topic)
    }

    /// Checks a batch, and waits for its quotas and for the pace of its partition. Meanwhile it
    /// holds only the memory of its request. `while_throttled` runs for as long as the batch waits
    /// for a quota; if it ends first, the batch is refused with its error.
    pub(super) async fn admit(
        &mut self,
        session: &Session,
        batch: Batch,
        while_throttled: impl Future<Output = Error>,
    ) -> Result<Checked, Error> {
        self.authorize(session, &batch.topic)?;
        let engine = &*self.engine;
        let Rules { encoding, is_call } = self.rules;
        let mut batch = Checked::new(engine, batch, Limit::Topic)?;
        if batch.header.is_transactional && encoding != Encoding::Supported {
            return Err(BatchError::Attributes(TRANSACTIONAL).into());
        }
        if let Some(stamp) = batch.header.producer.filter(|_| encoding != Encoding::Own) {
            let this = Some((stamp.id, engine.access.generation()));
            if self.last_producer != this {
                engine.check_producer(session, &batch.partition.topic, stamp.id).await?;
                self.last_producer = this;
            }
        }
        if encoding != Encoding::Own || batch.partition.needs_keys {
            Box::pin(batch.check_records(engine, encoding)).await?;
        }
        let charge = match is_call {
            true => Charge::call(session, batch.usage()),
            false => Charge::bytes(&session.principal, batch.usage()),
        };
        if !engine.quotas.try_admit(charge) {
            let admitted = async {
                tokio::select! {
                    biased;
                    error = while_throttled => Err(error),
                    admitted = engine.quotas.admit(charge) => admitted,
                }
            };
            Box::pin(admitted).await?;
        }
        engine.view.keep_pace(batch.partition.group, batch.data.len()).await;
        // the grant may have ended meanwhile
        engine.access.authorize_batch(session, &batch.partition.topic, &mut self.last_topic)?;
        Ok(batch)
    }
}
