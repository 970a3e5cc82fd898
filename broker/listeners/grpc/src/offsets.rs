//! Calls that name offsets in one partition of a subscription, as its leader handles them.

use crate::GrpcContext;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::OffsetRange;
use weir_engine::publish::forward::Published;
use weir_engine::subscribe::dispatcher::{AckOutcome, ToPublish};
use weir_engine::subscribe::seek::Target;
use weir_engine::subscribe::{SettleRange, Settlement, SubscriptionPartition};
use weir_proto::v1;
use weir_rpc::names::Names;
use weir_rpc::{bounds, declare};
use weir_security::{Action, Session};

/// Reads the partition that a request names, with the ids that it expects.
macro_rules! place_of {
    ($session:expr, $request:expr) => {
        $crate::offsets::place(
            $session,
            &$request.subscription,
            &$request.topic,
            $request.partition,
        )
        .map(|at| weir_engine::subscribe::SubscriptionPartition {
            subscription_id: $request.subscription_id,
            topic_id: $request.topic_id,
            ..at
        })
    };
}
pub(crate) use place_of;

/// Translates the lists of a request into settlements.
pub(crate) fn settlements(
    acks: &[v1::OffsetRange],
    nacks: &[v1::Nacked],
    extensions: &[v1::Extension],
) -> Vec<SettleRange> {
    let of = |start, end, how| (OffsetRange { start, end }, how);
    let acks = acks.iter().map(|ack| of(ack.start, ack.end, Settlement::Ack));
    let nacks = nacks.iter().map(|nack| {
        let how = match &nack.reject {
            Some(reason) => Settlement::reject(reason),
            None if nack.uncounted => Settlement::Release,
            None => Settlement::Nack { delay_ms: nack.delay_ms },
        };
        of(nack.start, nack.end, how)
    });
    let extend = |&v1::Extension { start, end, deadline_ms }: &v1::Extension| {
        of(start, end, Settlement::Extend { deadline_ms })
    };
    acks.chain(nacks).chain(extensions.iter().map(extend)).collect()
}

/// Checks the syntax of the names in a request.
pub(crate) fn place(
    session: &Session,
    subscription: &str,
    topic: &str,
    partition: Option<u32>,
) -> Result<SubscriptionPartition, Error> {
    let names = Names(&session.namespace);
    Ok(SubscriptionPartition {
        topic: if topic.is_empty() { String::new() } else { names.any(topic)? },
        subscription: names.any(subscription)?,
        partition: bounds::partition(partition),
        ..Default::default()
    })
}

fn published(outcome: AckOutcome) -> v1::AcknowledgeWithPublishResponse {
    match outcome {
        AckOutcome::Published(Published { partition, base_offset }) => {
            v1::AcknowledgeWithPublishResponse { partition, base_offset, already: false }
        }
        AckOutcome::Already => {
            v1::AcknowledgeWithPublishResponse { already: true, ..Default::default() }
        }
    }
}

impl GrpcContext {
    /// Returns the number of messages that are acknowledged or rejected now.
    async fn settle_ranges(
        &self,
        session: &Session,
        at: SubscriptionPartition,
        ranges: Vec<SettleRange>,
    ) -> Result<u64, Error> {
        self.subscriptions.settle_ranges(&self.subscriptions.permit(session, at)?, ranges).await
    }

    pub(crate) async fn acknowledge_here(
        &self,
        session: &Session,
        request: &v1::AcknowledgeRequest,
    ) -> Result<v1::AcknowledgeResponse, Error> {
        bounds::settlement_call(&request.offsets, &[], &[])?;
        let ranges = settlements(&request.offsets, &[], &[]);
        let acknowledged =
            self.settle_ranges(session, place_of!(session, request)?, ranges).await?;
        Ok(v1::AcknowledgeResponse { acknowledged })
    }

    pub(crate) async fn nack_here(
        &self,
        session: &Session,
        request: &v1::NackRequest,
    ) -> Result<v1::NackResponse, Error> {
        bounds::settlement_call(&[], &request.offsets, &[])?;
        let ranges = settlements(&[], &request.offsets, &[]);
        self.settle_ranges(session, place_of!(session, request)?, ranges).await?;
        Ok(v1::NackResponse {})
    }

    pub(crate) async fn extend_deadline_here(
        &self,
        session: &Session,
        request: &v1::ExtendDeadlineRequest,
    ) -> Result<v1::ExtendDeadlineResponse, Error> {
        bounds::settlement_call(&[], &[], &request.offsets)?;
        let ranges = settlements(&[], &[], &request.offsets);
        self.settle_ranges(session, place_of!(session, request)?, ranges).await?;
        Ok(v1::ExtendDeadlineResponse {})
    }

    pub(crate) async fn acknowledge_with_publish_here(
        &self,
        session: &Session,
        request: &v1::AcknowledgeWithPublishRequest,
    ) -> Result<v1::AcknowledgeWithPublishResponse, Error> {
        let offset = bounds::offset(request.offset);
        let what = if request.give_back {
            if !request.to.is_empty() || !request.messages.is_empty() {
                let text = "give_back excludes to and messages: a dead letter names its own topic";
                return Err(Error::new(ErrorKind::InvalidMessages, text));
            }
            ToPublish::GiveBack
        } else {
            if request.messages.is_empty() {
                let text = "messages must not be empty";
                return Err(Error::new(ErrorKind::InvalidMessages, text));
            }
            if request.messages.iter().any(|m| m.deliver_at_ms.is_some()) {
                let text = "messages of an acknowledgement cannot be scheduled; omit deliver_at_ms";
                return Err(Error::new(ErrorKind::InvalidDelay, text));
            }
            let records = request.messages.iter().cloned().map(super::publisher::record).collect();
            let to = Names(&session.namespace).full(&request.to)?;
            ToPublish::Result { to, records }
        };
        let place = self.subscriptions.permit(session, place_of!(session, request)?)?;
        let outcome =
            self.subscriptions.acknowledge_with_publish(session, &place, offset, what).await;
        outcome.map(published)
    }

    pub(crate) async fn redrive_here(
        &self,
        session: &Session,
        request: &v1::MessageRequest,
    ) -> Result<v1::AcknowledgeWithPublishResponse, Error> {
        let place = self.subscriptions.permit(session, place_of!(session, request)?)?;
        self.subscriptions.redrive(&place, request.offset).await.map(published)
    }

    pub(crate) async fn skip_here(
        &self,
        session: &Session,
        request: &v1::SkipRequest,
    ) -> Result<v1::SkipResponse, Error> {
        let place = place_of!(session, request)?;
        let skipped = self.subscriptions.skip(session, place, &request.offsets).await?;
        Ok(v1::SkipResponse { skipped })
    }

    pub(crate) async fn seek_here(
        &self,
        session: &Session,
        request: &v1::SeekRequest,
    ) -> Result<v1::SeekResponse, Error> {
        use v1::seek_request::To;
        let place = place_of!(session, request)?;
        let target = match request.to.clone() {
            Some(To::Snapshot(snapshot)) => {
                declare::snapshot_name(&snapshot)?;
                Target::Snapshot(snapshot)
            }
            Some(To::Offset(offset)) => Target::Offset(offset),
            Some(To::TimeMs(time_ms)) => Target::Time(time_ms),
            Some(To::Earliest(true)) => Target::Earliest,
            Some(To::Latest(true)) => Target::Latest,
            Some(To::Earliest(false) | To::Latest(false)) | None => {
                let text = "to must be one of offset, time_ms, earliest, latest and snapshot";
                return Err(Error::new(ErrorKind::InvalidSeek, text));
            }
        };
        let offset = self.subscriptions.seek(session, place, target).await?;
        Ok(v1::SeekResponse { offset })
    }

    /// Returns the full name of the topic to which a call refers.
    pub(crate) fn topic_of(
        &self,
        session: &Session,
        action: Action,
        at: &SubscriptionPartition,
    ) -> Result<String, Error> {
        let topic = Some(&*at.topic).filter(|topic| !topic.is_empty());
        let all = &self.subscriptions;
        let mut found =
            all.partitions(session, action, &at.subscription, topic, Some(at.partition))?;
        Ok(found.pop().unwrap_or_default().topic)
    }
}
