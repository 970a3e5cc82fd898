//! Publishing with single calls of plain messages and with streams of batches.

use crate::GrpcContext;
use futures::Stream;
use prost::bytes::Bytes;
use std::pin::Pin;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::fetch::Position;
use weir_engine::publish::{Batch, Outcomes, StreamAppender};
use weir_gateway::message::{self, TRACEPARENT, TRACESTATE};
use weir_gateway::{Outgoing, Publish, Published};
use weir_proto::v1;
use weir_proto::v1::publisher_server::Publisher;
use weir_records::{Record, Stamp, now_ms};
use weir_rpc::names::Names;
use weir_rpc::status::{self, OrStatus as _};
use weir_rpc::{bounds, response};
use weir_security::Session;

/// Converts a message to a record; the current time is the default.
pub(crate) fn record(m: v1::Message) -> Record {
    let timestamp_ms = m.timestamp_ms.unwrap_or_else(|| now_ms() as i64);
    Record { timestamp_ms, ..m.into() }
}

type AckStream = Pin<Box<dyn Stream<Item = Result<v1::PublishAck, Status>> + Send>>;

#[weir_rpc::async_service]
impl Publisher for GrpcContext {
    async fn publish(
        &self,
        request: Request<v1::PublishRequest>,
    ) -> Result<Response<v1::PublishResponse>, Status> {
        let session = &self.session(&request);
        let connection = self.connection(&request);
        let (metadata, _, request) = request.into_parts();
        let request =
            Publish { trace: trace(&metadata), ..publication(session, request).or_status()? };
        let topic = request.topic.clone();
        let results = self.gateway.publish(session, request).await.or_status()?;
        let mut response = response(results).or_status()?;
        if !response.scheduled {
            response.leader_hint =
                self.other_leader(session, &topic, response.partition).unwrap_or_default();
        }
        Ok(response::within(response, || self.budget().outcomes(connection)).await)
    }

    type PublishStreamStream = AckStream;

    async fn publish_stream(
        &self,
        request: Request<Streaming<v1::PublishBatch>>,
    ) -> Result<Response<AckStream>, Status> {
        let session = self.session(&request);
        let (mut producer, mut outcomes) = self.produce(&session, self.connection(&request));
        outcomes.counts_publishes =
            session.via.is_none() || request.metadata().contains_key(weir_proto::RELAY_TO);
        let notices = request.metadata().get(weir_proto::REPORT_THROTTLING);
        producer.reports_throttling = notices.is_some();
        let ends_with_notice = notices.is_some_and(|value| value == "end");
        let state = Box::new((outcomes, self.broker.clone(), session.origin.clone()));
        tokio::spawn(submit(session, producer, request.into_inner()));
        let acks = futures::stream::unfold(Some(state), move |state| async move {
            let mut state = state?;
            let (outcomes, broker, origin) = &mut *state;
            let (id, outcome) = Outcomes::next(outcomes).await?;
            let ack = status::acknowledgement((
                id,
                outcome.map_err(|error| broker.redirect(origin, error)),
            ));
            let continues = ack.outcome.is_some() || !ends_with_notice;
            Some((Ok(ack), continues.then_some(state)))
        });
        Ok(Response::new(Box::pin(acks)))
    }

    type PublishMessagesStream =
        futures::stream::Empty<Result<v1::PublishMessagesResponse, Status>>;

    async fn publish_messages(
        &self,
        request: Request<Streaming<v1::PublishMessagesRequest>>,
    ) -> Result<Response<Self::PublishMessagesStream>, Status> {
        Ok(response::stream(futures::stream::empty(), self.open_pipeline(request).await?))
    }

    async fn publish_to_exchange(
        &self,
        request: Request<v1::PublishToExchangeRequest>,
    ) -> Result<Response<v1::PublishToExchangeResponse>, Status> {
        let session = self.session(&request);
        let (metadata, _, mut request) = request.into_parts();
        let missing = || Error::new(ErrorKind::Empty, "message must be set");
        let message = request.message.take().ok_or_else(missing).or_status()?;

        let message = Outgoing {
            deliver_at_ms: message.deliver_at_ms,
            trace: trace(&metadata),
            ..record(message).into()
        };
        let copies = self.publish_routed(&session, request, message).await.or_status()?;
        Ok(Response::new(v1::PublishToExchangeResponse { copies }))
    }

    async fn cancel_scheduled(
        &self,
        request: Request<v1::CancelScheduledRequest>,
    ) -> Result<Response<v1::CancelScheduledResponse>, Status> {
        let session = self.session(&request);
        let v1::CancelScheduledRequest { topic, partition, offset, topic_id } =
            request.into_inner();
        let partition = bounds::partition(partition);
        let topic = Names(&session.namespace).full(&topic).or_status()?;
        let at = Position { topic, topic_id, partition, offset: bounds::offset(offset) };
        self.gateway.cancel_scheduled(&session, &at).await.or_status()?;
        Ok(Response::new(v1::CancelScheduledResponse {}))
    }

    async fn allocate_producer_ids(
        &self,
        request: Request<v1::AllocateProducerIdsRequest>,
    ) -> Result<Response<v1::AllocateProducerIdsResponse>, Status> {
        let session = self.session(&request);
        let count = bounds::producer_ids(request.into_inner().count).or_status()?;
        let first_id = self.broker.allocate_producer_ids(&session, count).await.or_status()?;
        Ok(Response::new(v1::AllocateProducerIdsResponse { first_id }))
    }
}

fn batch(session: &Session, batch: v1::PublishBatch) -> Result<Batch, Error> {
    let v1::PublishBatch { id: _, topic, partition, topic_id, batch: data } = batch;
    let partition = bounds::partition(partition);
    Ok(Batch { topic: Names(&session.namespace).any(&topic)?, topic_id, partition, data })
}

/// Submits the batches of a stream in order.
async fn submit(
    session: Session,
    mut producer: StreamAppender,
    mut batches: Streaming<v1::PublishBatch>,
) {
    while let Ok(Some(next)) = batches.message().await {
        let id = next.id;
        if !producer.submit(id, batch(&session, next)).await {
            return;
        }
    }
}

pub(crate) fn publication(
    session: &Session,
    request: v1::PublishRequest,
) -> Result<Publish, Error> {
    let v1::PublishRequest { topic, partition, messages, producer, topic_id, message_id, number } =
        request;
    let outgoing = |m: v1::Message| Outgoing {
        deliver_at_ms: m.deliver_at_ms,
        record: record(m),
        ..Default::default()
    };
    if messages.is_empty() {
        return Err(Error::new(ErrorKind::Empty, "messages must not be empty"));
    }
    Ok(Publish {
        topic: Names(&session.namespace).full(&topic)?,
        topic_id,
        partition,
        stamp: producer.map(stamp).transpose()?,
        message_id: Some(message_id).filter(|id| !id.is_empty()),
        number,
        is_atomic: true,
        messages: messages.into_iter().map(outgoing).collect(),
        trace: Vec::new(),
    })
}

/// Returns the trace of a call.
fn trace(metadata: &MetadataMap) -> Vec<(&'static str, Bytes)> {
    let mut of_call = Record::default();
    for name in [TRACEPARENT, TRACESTATE] {
        for value in metadata.get_all(name).iter() {
            message::add_request_header(&mut of_call, name, value.as_encoded_bytes());
        }
    }
    if of_call.headers.is_empty() { Vec::new() } else { message::trace(&of_call, "") }
}

/// Returns the positions of all messages of a call, or the first error.
fn response(results: Vec<Result<Published, Error>>) -> Result<v1::PublishResponse, Error> {
    let all: Vec<Published> = results.into_iter().collect::<Result<_, _>>()?;
    let Published { topic_id, partition, offset: base_offset, is_scheduled: scheduled } = all[0];
    let mut response =
        v1::PublishResponse { partition, base_offset, scheduled, topic_id, ..Default::default() };
    if all
        .iter()
        .zip(base_offset..)
        .any(|(at, next)| (at.partition, at.offset) != (partition, next))
    {
        let position =
            |at: &Published| v1::MessagePosition { partition: at.partition, offset: at.offset };
        response.positions = all.iter().map(position).collect();
    }
    Ok(response)
}

fn stamp(v1::ProducerStamp { id, sequence }: v1::ProducerStamp) -> Result<Stamp, Error> {
    if id == 0 || sequence < 0 {
        return Err(Error::new(
            ErrorKind::InvalidProducer,
            format!(
                "invalid producer id {id} or sequence {sequence}: \
                 use ids from AllocateProducerIds and sequences from 0"
            ),
        ));
    }
    Ok(Stamp { id: id as i64, epoch: 0, sequence })
}
