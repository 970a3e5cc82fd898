//! Calls of consumers that know no partitions: one stream for a whole subscription, and
//! settlements by ack id.

use crate::session::login;
use crate::{GrpcContext, leases};
use futures::Stream;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Answers;
use weir_gateway::{Credit, ReceiveSpec, Received, ReceivedMessage, Receiver, Settlement};
use weir_proto::v1;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse, PREFIX_BYTES};
use weir_rpc::status::{self, OrStatus as _};

/// Time without messages after which a stream gets an empty response, so that proxies keep it open.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Defaults and limit of the unsettled messages of a stream.
const OUTSTANDING_DEFAULT: u32 = 1_000;
const OUTSTANDING_BYTES_DEFAULT: u64 = 16 << 20;
const OUTSTANDING_MAX: u32 = 100_000;
/// Limit of ack ids in one call.
const IDS_MAX: usize = 1_000;

impl GrpcContext {
    /// Attaches a consumer. A task holds it, so that it ends with its session even if the client
    /// reads nothing.
    pub(crate) async fn open_receiver(
        &self,
        request: Request<v1::ReceiveRequest>,
    ) -> Result<impl Stream<Item = Result<EncodedResponse, Status>> + use<>, Status> {
        let login = login(&request)?;
        let answers = self.answers(&request);
        let request = request.into_inner();
        let name = Names(&login.session.namespace).any(&request.subscription).or_status()?;
        let spec = spec(request).or_status()?;
        let confirms_starts = spec.confirms_starts;
        let mut receiver =
            self.gateway.receive(&login.session, &name, spec, &answers).await.or_status()?;
        let (out, mut responses) = mpsc::channel(1);
        let mut end = login.end();
        let context = self.clone();
        let session = login.session.clone();
        let deadline_ms = move || {
            if !confirms_starts {
                return 0;
            }
            // read for each response, because the subscription may change
            let found = context.subscription_if_visible(&session, &name);
            found.unwrap_or_default().spec.policy().ack_deadline_ms
        };
        tokio::spawn(async move {
            let ended = {
                let mut delivery = pin!(deliver(&mut receiver, &answers, &out, deadline_ms));
                poll_fn(|cx| end.guard(cx, |cx| delivery.as_mut().poll(cx))).await
            };
            if ended.is_err() {
                receiver.set_clean(true); // the consumer has not failed
            }
        });
        Ok(futures::stream::poll_fn(move |cx| responses.poll_recv(cx)))
    }

    /// Settles deliveries alike. A malformed id fails alone.
    pub(crate) async fn settle_ids<T>(
        &self,
        call: &Request<T>,
        subscription: &str,
        ids: &[String],
        how: Settlement,
    ) -> Result<Response<v1::SettleIdsResponse>, Error> {
        if !(1..=IDS_MAX).contains(&ids.len()) {
            let kind = if ids.is_empty() { ErrorKind::Empty } else { ErrorKind::TooManyRanges };
            let text = format!("the call has {} ack ids; use 1 to {IDS_MAX}", ids.len());
            return Err(Error::new(kind, text));
        }
        let session = self.session(call);
        let name = Names(&session.namespace).any(subscription)?;
        let failures = leases::failures(self.gateway.settle_ids(&session, &name, ids, how).await?);
        let failures = failures.map(|(index, error)| v1::FailedAckId { index, error }).collect();
        let budget = || self.budget().outcomes(self.connection(call));
        Ok(response::within(v1::SettleIdsResponse { failures }, budget).await)
    }
}

/// Reads how the messages of a call are returned.
pub(crate) fn settlement(request: &v1::NackIdsRequest) -> Result<Settlement, Error> {
    match (request.delay_ms, request.uncounted, &request.reject) {
        (delay_ms, false, None) => Ok(Settlement::Nack { delay_ms }),
        (None, true, None) => Ok(Settlement::Release),
        (None, false, Some(reason)) => Ok(Settlement::reject(reason)),
        _ => {
            let text = "set only one of delay_ms, uncounted and reject";
            Err(Error::new(ErrorKind::InvalidDelay, text))
        }
    }
}

fn spec(request: v1::ReceiveRequest) -> Result<ReceiveSpec, Error> {
    let messages = request.max_outstanding_messages.unwrap_or(OUTSTANDING_DEFAULT);
    let bytes = request.max_outstanding_bytes.unwrap_or(OUTSTANDING_BYTES_DEFAULT);
    if !(1..=OUTSTANDING_MAX).contains(&messages) {
        let text = format!("max_outstanding_messages is {messages}; use 1 to {OUTSTANDING_MAX}");
        return Err(Error::new(ErrorKind::InvalidMessagesMax, text));
    }
    if bytes == 0 {
        let text = "max_outstanding_bytes must be 1 or more; omit it for 16 MiB";
        return Err(Error::new(ErrorKind::InvalidBytesMax, text));
    }
    let mut consumer = request.consumer;
    if consumer.is_empty() {
        // consumers of the same name would replace each other
        consumer = format!("receive-{:016x}", uuid::Uuid::new_v4().as_u64_pair().1);
    }
    Ok(ReceiveSpec {
        consumer,
        credit: Credit { messages, bytes: Some(bytes) },
        confirms_starts: request.confirms_starts,
        ..Default::default()
    })
}

/// Passes messages on until the consumer fails or its call ends.
async fn deliver(
    receiver: &mut Receiver,
    answers: &Answers,
    out: &mpsc::Sender<Result<EncodedResponse, Status>>,
    deadline_ms: impl Fn() -> u64,
) {
    while let Ok(place) = out.reserve().await {
        tokio::select! {
            biased;
            () = out.closed() => return,
            next = receiver.next() => match next {
                Ok(next) => place.send(Ok(encode(next, deadline_ms()))),
                Err(error) => return place.send(Err(status::of(error))),
            },
            () = tokio::time::sleep(KEEP_ALIVE) => {
                if let Some(held) = answers.try_take(PREFIX_BYTES) {
                    place.send(Ok(EncodedResponse::new(&v1::ReceiveResponse::default(), held)));
                }
            }
        }
    }
}

fn encode(
    Received { messages, held, handover }: Received,
    ack_deadline_ms: u64,
) -> EncodedResponse {
    let messages = messages.into_iter().map(received).collect();
    let response = v1::ReceiveResponse { messages, ack_deadline_ms };
    handover.complete_with(EncodedResponse::new(&response, held))
}

/// Converts a delivery of the gateway.
pub(crate) fn received(message: ReceivedMessage) -> v1::ReceivedMessage {
    v1::ReceivedMessage {
        redelivered: message.is_redelivered,
        in_doubt: message.is_in_doubt,
        partition: message.partition,
        offset: message.offset,
        delivery_attempt: message.delivery_attempt,
        message: Some(message.record.into()),
        append_time_ms: message.append_time_ms,
        topic: message.topic.to_string(),
        topic_id: message.ack_id.topic_id,
        subscription_id: message.ack_id.subscription_id,
        lease: message.ack_id.lease,
        ack_id: message.ack_id.to_string(),
    }
}
