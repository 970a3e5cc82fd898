//! Reading a queue by offset, and the position of a group in it.

use crate::call::{self, BATCH_MAX, Call};
use crate::group::Group;
use crate::refusal::{Refusal, ok};
use crate::v2::{self, Code, PullMessageResponse as Part, QueryOffsetPolicy};
use crate::{filter, message, time};
use weir_engine::fetch::Position;
use weir_engine::subscribe::SubscriptionPartition;
use weir_engine::subscribe::seek::Target;
use weir_engine::subscribe::selector::Selector;
use weir_gateway::Records;
use weir_rpc::answer::EncodedAnswer;

fn partition(queue: &v2::MessageQueue) -> Result<u32, Refusal> {
    queue.id.try_into().map_err(|_| Refusal::new(Code::BadRequest, "the queue id is negative"))
}

fn offset(offset: i64) -> Result<u64, Refusal> {
    offset.try_into().map_err(|_| Refusal::new(Code::IllegalOffset, "the offset is negative"))
}

impl Call {
    /// Examines at most `batch_size` records, and returns those that pass the filter.
    pub(crate) async fn pull(
        &self,
        request: v2::PullMessageRequest,
    ) -> Result<EncodedAnswer, Refusal> {
        let queue = request.message_queue.unwrap_or_default();
        let (topic, partition) = (self.topic(&queue.topic)?, partition(&queue)?);
        let from = Position { topic, topic_id: 0, partition, offset: offset(request.offset)? };
        let selector = filter::selector(&request.filter_expression)?;
        let wait = call::wait(request.long_polling_timeout)?;
        let Records { mut records, next_offset, held, .. } =
            self.gateway.fetch(&self.session, &from, wait, &self.answers()).await?;
        let count = request.batch_size.clamp(1, BATCH_MAX) as usize;
        let next_offset = records.get(count).map_or(next_offset, |record| record.offset);
        records.truncate(count);
        let selector = Selector::parse(&selector)?;
        let answer = move || {
            records.retain(|read| selector.as_ref().is_none_or(|s| s.selects(&read.record)));
            let mut parts = vec![Part { status: ok(), ..Default::default() }];
            parts.extend(records.into_iter().map(|read| Part {
                message: Some(message::of_record(queue.topic.clone(), partition, read)),
                ..Default::default()
            }));
            parts.push(Part { next_offset: Some(next_offset as i64), ..Default::default() });
            EncodedAnswer::several(&parts, held)
        };
        // A selector can be too costly for the threads that all clients share.
        let answer = tokio::task::spawn_blocking(answer).await;
        answer.map_err(|_| Refusal::new(Code::InternalServerError, "the read has ended; retry"))
    }

    pub(crate) async fn query_offset(
        &self,
        request: v2::QueryOffsetRequest,
    ) -> Result<v2::QueryOffsetResponse, Refusal> {
        let policy = request.query_offset_policy();
        let queue = request.message_queue.unwrap_or_default();
        let (topic, partition) = (self.topic(&queue.topic)?, partition(&queue)?);
        let time_ms = request.timestamp.map(time::ms_of);
        let offsets = self.gateway.offsets(&self.session, &topic, partition, time_ms).await?;
        let offset = match (policy, time_ms) {
            (QueryOffsetPolicy::Beginning, _) => offsets.start,
            (QueryOffsetPolicy::End, _) => offsets.high_watermark,
            (QueryOffsetPolicy::Timestamp, Some(_)) => offsets.found,
            (_, None) => return Err(Refusal::new(Code::BadRequest, "the timestamp is missing")),
        };
        Ok(v2::QueryOffsetResponse { status: ok(), offset: offset as i64 })
    }

    /// Returns a group, which it creates at its first use, and the partition of a queue.
    async fn place(
        &self,
        group: Option<v2::Resource>,
        queue: Option<v2::MessageQueue>,
    ) -> Result<(Group, u32), Refusal> {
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
    ) -> Result<v2::GetOffsetResponse, Refusal> {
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
    ) -> Result<(), Refusal> {
        let (session, target) = (self.admit().await?, Target::Offset(offset(request.offset)?));
        let (group, partition) = self.place(request.group, request.message_queue).await?;
        self.gateway.seek(&session, &group.subscription, Some(partition), target).await?;
        Ok(())
    }
}
