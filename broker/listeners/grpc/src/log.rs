//! Reads the log of a partition by offset, and a compacted topic by key. Deletes old records.

use crate::GrpcContext;
use futures::Stream;
use std::pin::Pin;
use std::time::Duration;
use tonic::{Request, Response, Status};
use weir_engine::error::Error;
use weir_engine::facade::fetch::{FetchLimits, Fetched, Position, TopicPartition};
use weir_engine::memory::budget::Answers;
use weir_engine::model::LogBatch;
use weir_gateway::{Latest, LogRecord};
use weir_proto::v1;
use weir_proto::v1::log_server::Log;
use weir_rpc::api::RpcResult;
use weir_rpc::bounds;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::{self, OrStatus as _};
use weir_security::{Action, Session};

/// Longest wait of a fetch, in ms.
const WAIT_MS_MAX: u32 = 30_000;
/// Limit of the pending ranges in one response.
const RANGES_MAX: usize = 1_000;
/// Wait of a stream before it sends an answer without records.
const STREAM_WAIT: Duration = Duration::from_secs(1);

/// Converts a batch to its wire format.
pub(crate) fn to_wire(batch: LogBatch) -> v1::Batch {
    v1::Batch {
        base_offset: batch.base_offset,
        count: batch.count,
        leader_epoch: batch.term,
        append_time_ms: batch.append_time_ms,
        batch: batch.data,
    }
}

fn response(fetched: Fetched) -> v1::FetchResponse {
    v1::FetchResponse {
        topic_id: fetched.topic_id,
        start_offset: fetched.start_offset,
        high_watermark: fetched.high_watermark,
        batches: fetched.batches.into_iter().map(to_wire).collect(),
    }
}

fn position(session: &Session, request: &v1::FetchRequest) -> Result<Position, Error> {
    let topic = Names(&session.namespace).any(&request.topic)?;
    let v1::FetchRequest { topic_id, partition, offset, .. } = *request;
    let partition = bounds::partition(partition);
    Ok(Position { topic, topic_id, partition, offset })
}

/// State of a stream of fetches. Each is read when the connection requests it; nothing is read
/// ahead.
struct Follow {
    context: GrpcContext,
    session: Session,
    answers: Answers,
    from: Position,
    limits: FetchLimits,
}

impl Follow {
    async fn fetch(&mut self) -> Result<EncodedResponse, Error> {
        let Self { context, session, answers, from, limits } = self;
        let fetched = context.broker.fetch_next(session, from, *limits, answers).await;
        let (fetched, held) = fetched?;
        from.offset = fetched.batches.last().map_or(from.offset, LogBatch::end_offset);
        Ok(EncodedResponse::new(&response(fetched), held))
    }

    async fn next(mut self) -> Option<(Result<EncodedResponse, Status>, Option<Self>)> {
        match self.fetch().await {
            Ok(answer) => Some((Ok(answer), Some(self))),
            Err(error) => Some((Err(status::of(error)), None)),
        }
    }
}

impl GrpcContext {
    fn follow(
        &self,
        request: Request<v1::FetchRequest>,
        wait: Option<Duration>,
    ) -> Result<Follow, Error> {
        let session = self.reader_session(&request);
        let answers = self.answers(&request);
        let request = request.into_inner();
        let requested = Duration::from_millis(request.wait_ms.min(WAIT_MS_MAX).into());
        let bytes_max = bounds::fetch_bytes(request.bytes_max)?;
        let limits = FetchLimits { bytes_max, wait: wait.unwrap_or(requested) };
        let from = position(&session, &request)?;
        Ok(Follow { context: self.clone(), session, answers, from, limits })
    }
}

#[weir_rpc::async_service]
impl Log for GrpcContext {
    async fn fetch(&self, request: Request<v1::FetchRequest>) -> RpcResult<v1::FetchResponse> {
        let Follow { session, answers, from, limits, .. } =
            self.follow(request, None).or_status()?;
        let (fetched, held) =
            self.broker.fetch(&session, &from, limits, &answers).await.or_status()?;
        let answer = EncodedResponse::new(&response(fetched), held);
        Ok(response::once(Default::default(), answer))
    }

    type FetchStreamStream = Pin<Box<dyn Stream<Item = Result<v1::FetchResponse, Status>> + Send>>;

    async fn fetch_stream(
        &self,
        request: Request<v1::FetchRequest>,
    ) -> RpcResult<Self::FetchStreamStream> {
        let mut follow = self.follow(request, Some(STREAM_WAIT)).or_status()?;
        let session = &follow.session;
        // the stream ends if the topic is re-created
        follow.from.topic_id = self.check_position(session, &follow.from).await.or_status()?;
        let stream = futures::stream::unfold(Some(follow), |follow| async { follow?.next().await });
        Ok(response::stream(Box::pin(futures::stream::empty()), stream))
    }

    type ReadStream = futures::stream::Empty<Result<v1::ReadResponse, Status>>;

    async fn read(&self, request: Request<v1::ReadRequest>) -> RpcResult<Self::ReadStream> {
        Ok(response::stream(futures::stream::empty(), self.open_reader(request).await.or_status()?))
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> RpcResult<v1::ListOffsetsResponse> {
        let session = self.session(&request);
        let v1::ListOffsetsRequest { topic, partition, time_ms, topic_id } = request.into_inner();
        let topic = Names(&session.namespace).any(&topic).or_status()?;
        let partition = bounds::partition(partition);
        let route = self.topic_route(&session, Action::Read, &topic).or_status()?;
        route.check(&topic, topic_id, Some(partition)).or_status()?;
        let offsets =
            self.gateway.offsets(&session, &topic, partition, time_ms).await.or_status()?;
        Ok(Response::new(v1::ListOffsetsResponse {
            start_offset: offsets.start,
            high_watermark: offsets.high_watermark,
            held_back: offsets.held_back,
            offset: offsets.found,
            topic_id: offsets.topic_id,
        }))
    }

    async fn list_pending(
        &self,
        request: Request<v1::ListPendingRequest>,
    ) -> RpcResult<v1::ListPendingResponse> {
        let session = self.session(&request);
        let names = Names(&session.namespace);
        let v1::ListPendingRequest { topic, partition, subscription, offset, topic_id } =
            request.into_inner();
        let topic = names.any(&topic).or_status()?;
        let subscription = names.any(&subscription).or_status()?;
        let from = Position { topic, topic_id, partition: bounds::partition(partition), offset };
        let pending = self.broker.pending(&session, &subscription, &from, RANGES_MAX + 1).await;
        let pending = pending.or_status()?;
        let ranges = pending.iter().take(RANGES_MAX);
        Ok(Response::new(v1::ListPendingResponse {
            ranges: ranges.map(|r| v1::OffsetRange { start: r.start, end: r.end }).collect(),
            has_more: pending.len() > RANGES_MAX,
        }))
    }

    async fn delete_records(
        &self,
        request: Request<v1::DeleteRecordsRequest>,
    ) -> RpcResult<v1::DeleteRecordsResponse> {
        let session = self.session(&request);
        let v1::DeleteRecordsRequest { topic, partition, before_offset, topic_id } =
            request.into_inner();
        let topic = Names(&session.namespace).full(&topic).or_status()?;
        let of = TopicPartition { topic, topic_id, partition: bounds::partition(partition) };
        let deleted = self.broker.delete_records(&session, &of, Some(before_offset)).await;
        Ok(Response::new(v1::DeleteRecordsResponse { start_offset: deleted.or_status()? }))
    }

    async fn get_latest(
        &self,
        request: Request<v1::GetLatestRequest>,
    ) -> RpcResult<v1::GetLatestResponse> {
        let session = self.session(&request);
        let answers = self.answers(&request);
        let v1::GetLatestRequest { topic, key, partition, topic_id } = request.into_inner();
        let topic = Names(&session.namespace).any(&topic).or_status()?;
        let latest = self.gateway.latest(&session, &topic, topic_id, partition, key);
        let (topic_id, latest) = latest.await.or_status()?;
        let Some(Latest { partition, found, taken: _taken }) = latest else {
            return Ok(Response::new(v1::GetLatestResponse { topic_id, ..Default::default() }));
        };
        let LogRecord { offset, append_time_ms, record } = found;
        let message = Some(record.into());
        let latest = v1::GetLatestResponse { message, partition, offset, append_time_ms, topic_id };
        Ok(response::within(latest, || answers).await)
    }
}
