//! Calls of consumers that know no partitions: one stream for a whole subscription, and
//! settlements by ack id.

use crate::prefetch::Prefetch;
use crate::session::login;
use crate::{GrpcContext, leases};
use futures::Stream;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Answers;
use weir_gateway::{Credit, ReceiveSpec, Received, ReceivedMessage, Receiver, Settlement};
use weir_proto::v1;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::{self, OrStatus as _};
use weir_security::Session;

/// Bounds of the time without messages after which a stream gets an empty response, in ms. The
/// longest is the default, and lets proxies keep the stream open.
const KEEP_ALIVE_MS: RangeInclusive<u32> = 1_000..=15_000;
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
        let spec = spec(&request).or_status()?;
        let credit = spec.credit;
        let mut receiver =
            self.gateway.receive(&login.session, &name, spec, &answers).await.or_status()?;
        let (out, mut responses) = mpsc::channel(1);
        let mut end = login.end();
        let session = login.session.clone();
        let call = Call { context: self.clone(), session, name, request, answers, credit };
        tokio::spawn(async move {
            let ended = {
                let mut delivery = pin!(call.deliver(&mut receiver, &out));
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
        (delay_ms, false, None) => Ok(Settlement::fail(delay_ms, &request.error)),
        (None, true, None) => Ok(Settlement::Release),
        (None, false, Some(reason)) => Ok(Settlement::reject(reason)),
        _ => {
            let text = "set only one of delay_ms, uncounted and reject";
            Err(Error::new(ErrorKind::InvalidDelay, text))
        }
    }
}

fn spec(request: &v1::ReceiveRequest) -> Result<ReceiveSpec, Error> {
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
    if request.outstanding_grows_to > OUTSTANDING_MAX {
        let text = format!("outstanding_grows_to must be at most {OUTSTANDING_MAX}");
        return Err(Error::new(ErrorKind::InvalidMessagesMax, text));
    }
    if request.keep_alive_ms.is_some_and(|ms| !KEEP_ALIVE_MS.contains(&ms)) {
        return Err(Error::new(ErrorKind::InvalidDeadline, "keep_alive_ms must be 1 s to 15 s"));
    }

    let mut consumer = request.consumer.clone();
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

/// An open call of `Receive`.
struct Call {
    context: GrpcContext,
    session: Session,
    /// Full name of the subscription.
    name: String,
    request: v1::ReceiveRequest,
    answers: Answers,
    /// The credit with which it began.
    credit: Credit,
}

impl Call {
    /// Passes messages on until the consumer fails or its call ends.
    async fn deliver(
        &self,
        receiver: &mut Receiver,
        out: &mpsc::Sender<Result<EncodedResponse, Status>>,
    ) {
        let v1::ReceiveRequest { keep_alive_ms, outstanding_grows_to, .. } = self.request;
        let mut prefetch =
            Prefetch::new(self.credit.messages, outstanding_grows_to, Instant::now());
        let keep_alive =
            Duration::from_millis(keep_alive_ms.unwrap_or(*KEEP_ALIVE_MS.end()).into());
        if let Some(first) = keep_alive_ms.and_then(|_| self.keep_alive()) {
            let _ = out.try_send(Ok(first));
        }

        while let Ok(place) = out.reserve().await {
            let (delivered, response) = tokio::select! {
                biased;
                () = out.closed() => return,
                next = receiver.next() => match next {
                    Ok(next) => (next.messages.len(), Some(self.encode(next))),
                    Err(error) => return place.send(Err(status::of(error))),
                },
                () = tokio::time::sleep(keep_alive) => (0, self.keep_alive()),
            };
            if let Some(response) = response {
                place.send(Ok(response));
            }
            if let Some(messages) = prefetch.count(delivered, Instant::now()) {
                receiver.set_credit(Credit { messages, ..self.credit });
            }
        }
    }

    fn keep_alive(&self) -> Option<EncodedResponse> {
        let empty = self.response(Vec::new());
        Some(EncodedResponse::new(&empty, self.answers.try_take(response::wire_bytes(&empty))?))
    }

    fn encode(&self, Received { messages, held, handover }: Received) -> EncodedResponse {
        handover.complete_with(EncodedResponse::new(&self.response(messages), held))
    }

    fn response(&self, messages: Vec<ReceivedMessage>) -> v1::ReceiveResponse {
        let confirm_starts = messages.iter().any(|message| message.needs_confirmed_start);
        let messages = messages.into_iter().map(received).collect();
        if !self.request.confirms_starts {
            return v1::ReceiveResponse { messages, ..Default::default() };
        }

        // read for each response, because the subscription may change
        let found = self.context.subscription_if_visible(&self.session, &self.name);
        let has_terms = found.is_some() && self.context.check_kept_leases().is_ok();
        let spec = found.unwrap_or_default().spec;
        let policy = spec.policy();
        let has_backoff = policy.backoff_min_ms > 0;
        let terms =
            has_terms.then_some(v1::DeliveryTerms { confirm_starts, mode: spec.mode, has_backoff });
        v1::ReceiveResponse { messages, ack_deadline_ms: policy.ack_deadline_ms, terms }
    }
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
