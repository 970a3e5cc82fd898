//! Publishing with single calls of plain messages and with streams of batches.

use crate::GrpcContext;
use futures::Stream;
use std::pin::Pin;
use tonic::{Request, Response, Status, Streaming};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::messages::{Identity, Messages};
use weir_engine::publish::{Appended, Batch, Outcomes, Producer};
use weir_proto::v1;
use weir_proto::v1::publisher_server::Publisher;
use weir_records::{Record, Stamp, now_ms};
use weir_rpc::bounds;
use weir_rpc::names::Names;
use weir_rpc::status::{self, OrStatus as _};
use weir_security::Session;

/// Converts a message to a record; the current time is the default.
pub(crate) fn record(m: v1::Message) -> Record {
    let timestamp_ms = m.timestamp_ms.unwrap_or_else(|| now_ms() as i64);
    Record { timestamp_ms, ..m.into() }
}

type AckStream = Pin<Box<dyn Stream<Item = Result<v1::PublishAck, Status>> + Send>>;

#[tonic::async_trait]
impl Publisher for GrpcContext {
    async fn publish(
        &self,
        request: Request<v1::PublishRequest>,
    ) -> Result<Response<v1::PublishResponse>, Status> {
        let session = &self.session(&request);
        let request = request.into_inner();
        if request.messages.is_empty() {
            let text = "messages must not be empty";
            return Err(status::of(Error::new(ErrorKind::Empty, text)));
        }
        let topic = Names(&session.namespace).topic(&request.topic).or_status()?;
        let partition = match request.partition {
            Some(partition) => partition,
            None => {
                let key = request.messages[0].key.as_deref();
                self.choose_partition(session, &topic, key).or_status()?
            }
        };
        let identity = identity(&request).or_status()?;
        let times = request.messages.iter().filter_map(|m| m.deliver_at_ms);
        let due_ms: Result<Vec<_>, _> = times.map(|at| bounds::deliver_at(at, now_ms())).collect();
        let (due_ms, topic_id) = (due_ms.or_status()?, request.topic_id);
        let (scheduled, records) =
            (!due_ms.is_empty(), request.messages.into_iter().map(record).collect());
        let messages = Messages { topic, topic_id, partition, records, due_ms, identity };
        let Appended { topic_id, base_offset } =
            self.publish_messages(session, messages).await.or_status()?;
        Ok(Response::new(v1::PublishResponse {
            partition,
            base_offset,
            scheduled,
            topic_id,
            ..Default::default()
        }))
    }

    type PublishStreamStream = AckStream;

    async fn publish_stream(
        &self,
        request: Request<Streaming<v1::PublishBatch>>,
    ) -> Result<Response<AckStream>, Status> {
        let session = self.session(&request);
        let (mut producer, outcomes) = self.produce(&session, self.connection(&request));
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

    async fn cancel_scheduled(
        &self,
        request: Request<v1::CancelScheduledRequest>,
    ) -> Result<Response<v1::CancelScheduledResponse>, Status> {
        let session = self.session(&request);
        let v1::CancelScheduledRequest { topic, partition, offset, topic_id } =
            request.into_inner();
        let partition = bounds::partition(partition).or_status()?;
        let (topic, offset) = (
            Names(&session.namespace).topic(&topic).or_status()?,
            bounds::offset(offset).or_status()?,
        );
        self.schedules.cancel(&session, &topic, topic_id, partition, offset).await.or_status()?;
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
    let partition = bounds::partition(partition)?;
    Ok(Batch { topic: Names(&session.namespace).any_topic(&topic)?, topic_id, partition, data })
}

/// Submits the batches of a stream in order.
async fn submit(
    session: Session,
    mut producer: Producer,
    mut batches: Streaming<v1::PublishBatch>,
) {
    while let Ok(Some(next)) = batches.message().await {
        let id = next.id;
        if !producer.submit(id, batch(&session, next)).await {
            return;
        }
    }
}

/// Returns the producer stamp or the message id that makes a call idempotent.
fn identity(request: &v1::PublishRequest) -> Result<Identity, Error> {
    let v1::ProducerStamp { id, sequence } = match (request.producer, &*request.message_id) {
        (None, "") => return Ok(Identity::None),
        (None, id) => return Ok(Identity::MessageId(id.to_owned())),
        (Some(producer), "") => producer,
        (Some(_), _) => {
            let text = "producer and message_id exclude each other; set one of them";
            return Err(Error::new(ErrorKind::InvalidProducer, text));
        }
    };
    if request.partition.is_none() {
        return Err(Error::new(
            ErrorKind::PartitionNotSet,
            "a call with a producer must set its partition, since sequences are per partition",
        ));
    }
    if id == 0 || sequence < 0 {
        return Err(Error::new(
            ErrorKind::InvalidProducer,
            format!(
                "invalid producer id {id} or sequence {sequence}: \
                 use ids from AllocateProducerIds and sequences from 0"
            ),
        ));
    }
    Ok(Identity::Producer(Stamp { id: id as i64, epoch: 0, sequence }))
}
