//! Receiving and settling. Each call to receive is a pull from all partitions, whichever queue it
//! names. The invisible duration is the duration of the leases.

use crate::call::{self, BATCH_MAX, MqCall};
use crate::group::Group;
use crate::refusal::{MqError, ok, status, summary};
use crate::v2::{self, Code, ReceiveMessageResponse as Part};
use crate::{filter, message, time};
use std::time::Duration;
use tokio::time::Instant;
use weir_engine::error::Error;
use weir_engine::memory::CallerKey;
use weir_gateway::{AckId, LogRecord, PullSpec, Received, ReceivedMessage, Settlement};
use weir_rpc::response::EncodedResponse;

/// Suffix of the receipt handles of push consumers, whose leases are renewed.
pub(crate) const RENEWED: &str = ".r";
/// Shortest lease that is renewed.
const RENEWED_LEASE_MIN: Duration = Duration::from_secs(1);

/// The ack id in a receipt handle.
fn ack_id(handle: &str) -> &str {
    handle.strip_suffix(RENEWED).unwrap_or(handle)
}

fn invisible(duration: Option<prost_types::Duration>) -> Result<Duration, MqError> {
    let longest = Duration::from_millis(weir_proto::limits::WAIT_MS_MAX);
    let text = "use an invisible duration of at most one day";
    let valid = time::span(duration).filter(|duration| *duration <= longest);
    valid.ok_or_else(|| MqError::new(Code::IllegalInvisibleTime, text))
}

fn delivery(topic: &Option<v2::Resource>, received: ReceivedMessage, suffix: &str) -> Part {
    let ReceivedMessage { ack_id, partition, offset, append_time_ms, record, .. } = received;
    let stored = LogRecord { offset, append_time_ms, record };
    let mut message = message::of_record(topic.clone(), partition, stored);
    let system = message.system_properties.get_or_insert_default();
    system.receipt_handle = Some(format!("{ack_id}{suffix}"));
    system.delivery_attempt = Some(received.delivery_attempt.try_into().unwrap_or(i32::MAX));
    Part { message: Some(message), ..Default::default() }
}

impl MqCall {
    pub(crate) async fn receive(
        &self,
        request: v2::ReceiveMessageRequest,
    ) -> Result<EncodedResponse, MqError> {
        let until = Instant::now() + call::wait(request.long_polling_timeout)?;
        let session = self.admit().await?;
        let topic = request.message_queue.and_then(|q| q.topic);
        let group = self.group(&request.group, &topic)?;
        let wanted = invisible(request.invisible_duration)?;
        let stored = self.prepare(&group, filter::selector(&request.filter_expression)?).await?;
        let renewed = Duration::from_millis(stored.ack_deadline_ms).max(RENEWED_LEASE_MIN);
        let (lease, suffix) = if request.auto_renew { (renewed, RENEWED) } else { (wanted, "") };
        // Clients process their batches in parallel, so a key has one lease at a time. As in
        // RocketMQ, any client may then receive any key: they count as one consumer.
        let is_fifo = stored.mode == weir_proto::v1::SubscriptionMode::KeyShared as i32;
        let spec = PullSpec {
            consumer: format!("rocketmq-{:x}", if is_fifo { 0 } else { self.client().id }),
            one_per_key: true,
            messages_max: request.batch_size.clamp(1, BATCH_MAX).unsigned_abs(),
            wait: until - Instant::now(),
            deadline: Some(lease),
            ..Default::default()
        };
        let Received { messages, held, handover } =
            self.gateway.pull(&session, &group.subscription, spec, &self.answers()).await?;
        let ids: Vec<AckId> = messages.iter().map(|message| message.ack_id).collect();
        let is_renewed = request.auto_renew && !ids.is_empty();
        let reserve = || {
            let leases = &self.broker().budget().renewed_leases;
            self.clients
                .reserve(self.client(), leases.take_for(CallerKey::of(&session), ids.len())?)
        };
        let renewal = is_renewed.then(reserve).transpose()?;
        let status =
            if ids.is_empty() { status(Code::MessageNotFound, "no message") } else { ok() };
        let delivery_timestamp = Some(time::timestamp(weir_records::now_ms()));
        let mut parts = vec![Part { status, ..Default::default() }];
        parts.extend(messages.into_iter().map(|message| delivery(&topic, message, suffix)));
        parts.push(Part { delivery_timestamp, ..Default::default() });
        let gateway = self.gateway.clone();
        Ok(EncodedResponse::several(&parts, held).on_end(move |is_handed_out| {
            if is_handed_out {
                handover.complete();
                if let Some(renewal) = renewal {
                    renewal.renew(gateway, &group.subscription, &ids, lease);
                }
            }
        }))
    }

    /// Returns one outcome for each receipt handle.
    async fn settle(
        &self,
        group: &Group,
        handles: &[&str],
        how: Settlement,
    ) -> Result<Vec<Result<(), Error>>, MqError> {
        let ids: Vec<_> = handles.iter().map(|handle| ack_id(handle)).collect();
        let client = self.client();
        let forget = |id: &&str| id.parse::<AckId>().map(|id| self.clients.forget(&client, &id));
        let read: Vec<_> = ids.iter().map(forget).collect();
        // malformed handles are refused as such, whether or not their group exists
        if read.iter().all(Result::is_err) {
            return Ok(read);
        }
        Ok(self.gateway.settle_ids(&self.session, &group.subscription, &ids, how).await?)
    }

    pub(crate) async fn acknowledge(
        &self,
        v2::AckMessageRequest { group, topic, entries }: v2::AckMessageRequest,
    ) -> Result<v2::AckMessageResponse, MqError> {
        let group = self.group(&group, &topic)?;
        call::check_entries(entries.len())?;
        let handles: Vec<_> = entries.iter().map(|entry| &*entry.receipt_handle).collect();
        let outcomes = self.settle(&group, &handles, Settlement::Ack).await?;
        let entries = entries.into_iter().zip(outcomes).map(|(entry, outcome)| {
            let v2::AckMessageEntry { message_id, receipt_handle } = entry;
            v2::AckMessageResultEntry { message_id, receipt_handle, status: self.status(outcome) }
        });
        let entries: Vec<_> = entries.collect();
        let status = summary(entries.iter().flat_map(|entry| &entry.status));
        Ok(v2::AckMessageResponse { status, entries })
    }

    pub(crate) async fn change_invisible(
        &self,
        request: &v2::ChangeInvisibleDurationRequest,
    ) -> Result<(), MqError> {
        let group = self.group(&request.group, &request.topic)?;
        let ms = invisible(request.invisible_duration)?.as_millis() as u64;
        let how = if request.suspend {
            Settlement::Postpone { delay_ms: ms }
        } else if ms == 0 || request.receipt_handle.ends_with(RENEWED) {
            // A push consumer reports a failure in this way. Ending the lease also ends renewals
            // by another broker.
            Settlement::Nack { delay_ms: Some(ms) }
        } else {
            Settlement::Extend { deadline_ms: ms }
        };
        Ok(self.settle(&group, &[&request.receipt_handle], how).await?.remove(0)?)
    }

    pub(crate) async fn reject(
        &self,
        request: v2::ForwardMessageToDeadLetterQueueRequest,
    ) -> Result<(), MqError> {
        let group = self.group(&request.group, &request.topic)?;
        ack_id(&request.receipt_handle).parse::<AckId>()?;
        let reason = format!("the consumer failed {} times", request.delivery_attempt);
        let handles = [&*request.receipt_handle];
        let mut outcomes = self.settle(&group, &handles, Settlement::Reject { reason }).await?;
        match outcomes.remove(0).map_err(MqError::from) {
            // Clients would repeat the call without end. The message is redelivered instead.
            Err(MqError { code: Code::InvalidReceiptHandle, .. }) => Ok(()),
            outcome => outcome,
        }
    }

    /// Returns the messages of a push consumer that stops, without counting their deliveries.
    pub(crate) async fn terminate(
        &self,
        _: v2::NotifyClientTerminationRequest,
    ) -> Result<(), MqError> {
        for ((subscription, ..), releases) in self.clients.terminate(&self.client()) {
            self.gateway.settle(&self.session, &subscription, &releases).await?;
        }
        Ok(())
    }
}
