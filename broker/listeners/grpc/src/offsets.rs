//! Calls that name offsets in one partition of a subscription, as its leader handles them.

use crate::{GrpcContext, leases};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{OffsetRange, Return};
use weir_engine::publish::forward::Published;
use weir_engine::subscribe::dispatcher::{AckOutcome, Extension, Nack, ToPublish};
use weir_engine::subscribe::seek::Target;
use weir_engine::subscribe::{Permitted, SubscriptionPartition};
use weir_proto::v1;
use weir_rpc::names::Names;
use weir_rpc::{bounds, declare};
use weir_security::{Action, Session};

fn range(range: v1::OffsetRange) -> OffsetRange {
    OffsetRange { start: range.start, end: range.end }
}

pub(crate) fn ranges(ranges: Vec<v1::OffsetRange>) -> Vec<OffsetRange> {
    ranges.into_iter().map(range).collect()
}

pub(crate) fn nacks(nacks: Vec<v1::Nacked>) -> Vec<Nack> {
    let nack = |n: v1::Nacked| {
        let failed = Return::Failed { delay_ms: n.delay_ms };
        let how = if n.uncounted { Return::Uncounted } else { failed };
        (OffsetRange { start: n.start, end: n.end }, how)
    };
    nacks.into_iter().map(nack).collect()
}

pub(crate) fn extensions(extensions: Vec<v1::Extension>) -> Vec<Extension> {
    let extension = |e: v1::Extension| (OffsetRange { start: e.start, end: e.end }, e.deadline_ms);
    extensions.into_iter().map(extension).collect()
}

/// Checks the syntax of the names in a request, which come with their expected ids.
pub(crate) fn place(
    session: &Session,
    (subscription, subscription_id): (&str, u64),
    (topic, topic_id): (&str, u64),
    partition: Option<u32>,
) -> Result<SubscriptionPartition, Error> {
    let topic =
        if topic.is_empty() { String::new() } else { Names(&session.namespace).any(topic)? };
    let subscription = Names(&session.namespace).any(subscription)?;
    let partition = bounds::partition(partition);
    Ok(SubscriptionPartition { subscription, topic, partition, topic_id, subscription_id })
}

impl GrpcContext {
    /// Decides whether the caller may consume a subscription. The syntax of names is checked first.
    pub(crate) fn permit(
        &self,
        session: &Session,
        subscription: (&str, u64),
        topic: (&str, u64),
        partition: Option<u32>,
    ) -> Result<Permitted, Error> {
        self.subscriptions.permit(session, place(session, subscription, topic, partition)?)
    }

    pub(crate) async fn acknowledge_here(
        &self,
        session: &Session,
        request: v1::AcknowledgeRequest,
    ) -> Result<v1::AcknowledgeResponse, Error> {
        let v1::AcknowledgeRequest {
            subscription,
            partition,
            offsets,
            topic,
            topic_id,
            subscription_id,
        } = request;
        bounds::settlement_call(&offsets, &[], &[])?;
        let subscription = (&*subscription, subscription_id);
        let place = self.permit(session, subscription, (&topic, topic_id), partition)?;
        let acknowledged = self.subscriptions.acknowledge(&place, ranges(offsets)).await?;
        Ok(v1::AcknowledgeResponse { acknowledged })
    }

    pub(crate) async fn acknowledge_with_publish_here(
        &self,
        session: &Session,
        request: v1::AcknowledgeWithPublishRequest,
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
            let records = request.messages.into_iter().map(super::publisher::record).collect();
            let to = Names(&session.namespace).full(&request.to)?;
            ToPublish::Result { to, records }
        };
        let place = self.permit(
            session,
            (&request.subscription, request.subscription_id),
            (&request.topic, request.topic_id),
            request.partition,
        )?;
        let outcome =
            self.subscriptions.acknowledge_with_publish(session, &place, offset, what).await;
        let response = match outcome? {
            AckOutcome::Published(Published { partition, base_offset }) => {
                v1::AcknowledgeWithPublishResponse { partition, base_offset, already: false }
            }
            AckOutcome::Already => {
                v1::AcknowledgeWithPublishResponse { already: true, ..Default::default() }
            }
        };
        Ok(response)
    }

    pub(crate) async fn nack_here(
        &self,
        session: &Session,
        request: v1::NackRequest,
    ) -> Result<v1::NackResponse, Error> {
        let v1::NackRequest {
            subscription,
            partition,
            mut offsets,
            topic,
            topic_id,
            subscription_id,
        } = request;
        bounds::settlement_call(&[], &offsets, &[])?;
        let subscription = (&*subscription, subscription_id);
        let place = self.permit(session, subscription, (&topic, topic_id), partition)?;
        let rejections = leases::take_rejections(&mut offsets);
        if !rejections.is_empty() {
            self.subscriptions.reject(&place, rejections).await?;
        }
        self.subscriptions.adjust(&place, nacks(offsets), Vec::new()).await?;
        Ok(v1::NackResponse {})
    }

    pub(crate) async fn extend_deadline_here(
        &self,
        session: &Session,
        request: v1::ExtendDeadlineRequest,
    ) -> Result<v1::ExtendDeadlineResponse, Error> {
        let v1::ExtendDeadlineRequest {
            subscription,
            partition,
            offsets,
            topic,
            topic_id,
            subscription_id,
        } = request;
        bounds::settlement_call(&[], &[], &offsets)?;
        let subscription = (&*subscription, subscription_id);
        let place = self.permit(session, subscription, (&topic, topic_id), partition)?;
        self.subscriptions.adjust(&place, Vec::new(), extensions(offsets)).await?;
        Ok(v1::ExtendDeadlineResponse {})
    }

    pub(crate) async fn seek_here(
        &self,
        session: &Session,
        request: v1::SeekRequest,
    ) -> Result<v1::SeekResponse, Error> {
        use v1::seek_request::To;
        let place = place(
            session,
            (&request.subscription, request.subscription_id),
            (&request.topic, request.topic_id),
            request.partition,
        )?;
        let nowhere = || {
            let text = "to must be one of offset, time_ms, earliest, latest and snapshot";
            Error::new(ErrorKind::InvalidSeek, text)
        };
        let to = request.to.filter(|to| !matches!(to, To::Earliest(false) | To::Latest(false)));
        let to = to.ok_or_else(nowhere)?;
        let target = match to {
            To::Snapshot(snapshot) => {
                declare::snapshot_name(&snapshot)?;
                Target::Snapshot(snapshot)
            }
            To::Offset(offset) => Target::Offset(offset),
            To::TimeMs(time_ms) => Target::Time(time_ms),
            To::Earliest(_) => Target::Earliest,
            To::Latest(_) => Target::Latest,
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
        let mut found = self.subscriptions.partitions(
            session,
            action,
            &at.subscription,
            topic,
            Some(at.partition),
        )?;
        Ok(found.pop().unwrap_or_default().topic)
    }
}
