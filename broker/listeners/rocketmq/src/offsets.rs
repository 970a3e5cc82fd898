//! Reading a queue by offset, and the position of a group in it.

use crate::call::{self, BATCH_MAX, MqCall};
use crate::group::Group;
use crate::refusal::{MqError, ok};
use crate::v2::{self, Code, PullMessageResponse as Part, QueryOffsetPolicy};
use crate::{filter, message, time};
use std::sync::Arc;
use tokio::sync::Semaphore;
use weir_engine::facade::fetch::Position;
use weir_engine::memory::unpack::Unpacker;
use weir_engine::subscribe::SubscriptionPartition;
use weir_engine::subscribe::seek::Target;
use weir_engine::subscribe::selector::Selector;
use weir_gateway::{LogRecord, Records};
use weir_rpc::response::EncodedResponse;

fn partition(queue: &v2::MessageQueue) -> Result<u32, MqError> {
    queue.id.try_into().map_err(|_| MqError::new(Code::BadRequest, "the queue id is negative"))
}

fn offset(offset: i64) -> Result<u64, MqError> {
    offset.try_into().map_err(|_| MqError::new(Code::IllegalOffset, "the offset is negative"))
}

/// Returns the records that pass a selector. Each costly one takes a turn of long work, so a call
/// that is cancelled causes no further work.
async fn select(unpacker: &Unpacker, by: Arc<Selector>, records: Vec<LogRecord>) -> Vec<LogRecord> {
    /// Only one pull waits for a turn, so that pulls do not displace other long work.
    static WAITING: Semaphore = Semaphore::const_new(1);
    let mut selected = Vec::new();
    for read in records {
        let is_costly = by.is_costly(&read.record);
        let by = by.clone();
        let judge = move || by.selects(&read.record).then_some(read);
        if is_costly {
            let _place = WAITING.acquire().await;
            selected.extend(unpacker.at_length(judge).await);
        } else {
            selected.extend(judge());
        }
    }
    selected
}

impl MqCall {
    /// Examines at most `batch_size` records, and returns those that pass the filter.
    pub(crate) async fn pull(
        &self,
        request: v2::PullMessageRequest,
    ) -> Result<EncodedResponse, MqError> {
        let queue = request.message_queue.unwrap_or_default();
        let topic = self.topic(&queue.topic)?;
        let partition = partition(&queue)?;
        let from = Position { topic, topic_id: 0, partition, offset: offset(request.offset)? };
        let selector = filter::selector(&request.filter_expression)?;
        let wait = call::wait(request.long_polling_timeout)?;
        let Records { mut records, next_offset, held, .. } =
            self.gateway.fetch(&self.session, &from, wait, &self.answers()).await?;
        let count = request.batch_size.clamp(1, BATCH_MAX) as usize;
        let next_offset = records.get(count).map_or(next_offset, |record| record.offset);
        records.truncate(count);
        if let Some(selector) =
            Selector::parse(&selector).map_err(weir_engine::error::Error::from)?
        {
            records = select(self.broker().unpacker(), Arc::new(selector), records).await;
        }
        let mut parts = vec![Part { status: ok(), ..Default::default() }];
        parts.extend(records.into_iter().map(|read| Part {
            message: Some(message::of_record(queue.topic.clone(), partition, read)),
            ..Default::default()
        }));
        parts.push(Part { next_offset: Some(next_offset as i64), ..Default::default() });
        Ok(EncodedResponse::several(&parts, held))
    }

    pub(crate) async fn query_offset(
        &self,
        request: v2::QueryOffsetRequest,
    ) -> Result<v2::QueryOffsetResponse, MqError> {
        let policy = request.query_offset_policy();
        let queue = request.message_queue.unwrap_or_default();
        let topic = self.topic(&queue.topic)?;
        let partition = partition(&queue)?;
        let time_ms = request.timestamp.map(time::ms_of);
        let offsets = self.gateway.offsets(&self.session, &topic, partition, time_ms).await?;
        let offset = match (policy, time_ms) {
            (QueryOffsetPolicy::Beginning, _) => offsets.start,
            (QueryOffsetPolicy::End, _) => offsets.high_watermark,
            (QueryOffsetPolicy::Timestamp, Some(_)) => offsets.found,
            (_, None) => return Err(MqError::new(Code::BadRequest, "the timestamp is missing")),
        };
        Ok(v2::QueryOffsetResponse { status: ok(), offset: offset as i64 })
    }

    /// Returns a group, which it creates at its first use, and the partition of a queue.
    async fn place(
        &self,
        group: Option<v2::Resource>,
        queue: Option<v2::MessageQueue>,
    ) -> Result<(Group, u32), MqError> {
        let queue = queue.unwrap_or_default();
        let group = self.group(&group, &queue.topic)?;
        if group.stored.is_none() {
            self.create(&group, String::new()).await?;
        }
        Ok((group, partition(&queue)?))
    }

    pub(crate) async fn get_offset(
        &self,
        request: v2::GetOffsetRequest,
    ) -> Result<v2::GetOffsetResponse, MqError> {
        let session = self.admit().await?;
        let (Group { subscription, topic, .. }, partition) =
            self.place(request.group, request.message_queue).await?;
        let place = SubscriptionPartition { subscription, topic, partition, ..Default::default() };
        let offset = self.gateway.position(&session, place).await?;
        Ok(v2::GetOffsetResponse { status: ok(), offset: offset as i64 })
    }

    pub(crate) async fn update_offset(
        &self,
        request: v2::UpdateOffsetRequest,
    ) -> Result<(), MqError> {
        let session = self.admit().await?;
        let target = Target::Offset(offset(request.offset)?);
        let (group, partition) = self.place(request.group, request.message_queue).await?;
        self.gateway.seek(&session, &group.subscription, Some(partition), target).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn a_costly_selector_waits_for_long_work_even_if_that_was_cancelled() {
        let unpacker = Unpacker::new(&Default::default());
        let mut turns: Vec<_> = (0..64).map_while(|_| unpacker.turn().now_or_never()).collect();
        turns.pop();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(unpacker.at_length(move || ended.recv()).now_or_never().is_none());
        assert!(unpacker.turn().now_or_never().is_none());

        let by = Arc::new(Selector::parse("JMSXGroupID LIKE '%a'").unwrap().unwrap());
        let pull = |bytes| {
            let records = ["a", "b"].map(|letter| {
                let key = Some(letter.repeat(bytes).into());
                let record = weir_records::Record { key, ..Default::default() };
                LogRecord { offset: 0, append_time_ms: 0, record }
            });
            select(&unpacker, by.clone(), records.into())
        };
        assert_eq!(pull(1).now_or_never().unwrap().len(), 1);
        let moment = std::time::Duration::from_millis(50);
        assert!(tokio::time::timeout(moment, pull(16_000)).await.is_err());
        drop(end);
        assert_eq!(pull(16_000).await.len(), 1);
    }
}
