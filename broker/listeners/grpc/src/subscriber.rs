//! Streams and calls of consumers. Their requests are passed to the
//! [dispatcher](weir_engine::subscribe::dispatcher) of the subscription and partition.

mod offers;

use crate::offsets::{place, place_of, settlements};
use crate::receive::{self, received};
use crate::{GrpcContext, leases, log};
use futures::{Stream, StreamExt as _};
use offers::Offers;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status, Streaming};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{CreditMode, OffsetRange, Outstanding};
use weir_engine::subscribe::dispatcher::Update;
use weir_engine::subscribe::outlet::{Inlet, Receipt};
use weir_engine::subscribe::response::{self as engine, Content, Message};
use weir_engine::subscribe::{Question, Receives, Standing};
use weir_gateway::{Leader, PullSpec, Received, Settlement, from_peer};
use weir_proto::v1;
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_proto::v1::subscriber_server::Subscriber;
use weir_rpc::api::RpcResult;
use weir_rpc::bounds;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::{self, OrStatus as _};
use weir_security::Action;

/// Longest wait of a pull call.
const WAIT_MAX: Duration = Duration::from_secs(30);

fn credit_mode(limits: v1::Outstanding) -> CreditMode {
    match (limits.floats, limits.may_grow) {
        (false, _) => CreditMode::Fixed,
        (true, true) => CreditMode::Floating,
        (true, false) => CreditMode::Exhausted,
    }
}

fn update(request: v1::PullRequest) -> Update {
    let range = |v1::OffsetRange { start, end }| OffsetRange { start, end };
    Update {
        reports_starts: request.reports_starts,
        started: request.started.into_iter().map(range).collect(),
        report: request.report,
        reclaims: request.reclaims.into_iter().map(range).collect(),
        cancel: request.cancel,
        question: request.question.map(
            |v1::PullQuestion { number, get, purge, drain, browse_from }| Question {
                number,
                get,
                purge,
                drain,
                browse_from,
            },
        ),
        selector: request.selector,
        credit: request.credit_messages.into(),
        outstanding: request
            .outstanding
            .map(|o| Outstanding { messages: o.messages, bytes: o.bytes }),
        credit_mode: request.outstanding.map(credit_mode).unwrap_or_default(),
        lease: request.lease.and_then(leases::duration),
        one_per_key: request.one_per_key,
        settlements: settlements(&request.acks, &request.nacks, &request.extensions),
        unreadable: request.unreadable.iter().map(|range| range.start).collect(),
    }
}

fn message(message: Message) -> v1::ReceivedMessage {
    v1::ReceivedMessage {
        partition: message.partition,
        offset: message.offset,
        delivery_attempt: message.delivery_attempt,
        message: Some(message.record.into()),
        append_time_ms: message.append_time_ms,
        topic: message.topic,
        topic_id: 0,
        subscription_id: message.subscription_id,
        ack_id: String::new(),
        lease: message.lease,
        redelivered: message.is_redelivered,
        in_doubt: message.is_in_doubt,
    }
}

fn response(response: engine::Response) -> v1::PullResponse {
    let engine::Response { high_watermark, content, confirm_starts } = response;
    let empty = v1::PullResponse { high_watermark, confirm_starts, ..Default::default() };
    match content {
        Content::Batches { batches, offsets, redelivered } => v1::PullResponse {
            batches: batches.into_iter().map(log::to_wire).collect(),
            from_offset: offsets.start,
            until_offset: offsets.end,
            redelivered: redelivered
                .into_iter()
                .map(|(offset, delivery_attempt)| v1::Redelivered { offset, delivery_attempt })
                .collect(),
            ..empty
        },
        Content::Messages(messages) => {
            let messages = messages.into_iter().map(message).collect();
            v1::PullResponse { messages, ..empty }
        }
        Content::Report(engine::Report { number, leased, needs_credit }) => {
            let Outstanding { messages, bytes } = leased;
            let report = v1::LeaseReport { number, messages, bytes, needs_credit };
            v1::PullResponse { report: Some(report), ..empty }
        }
        Content::Answer(engine::Counts { number, available, consumers, purged, pending }) => {
            let pending = pending.map(|OffsetRange { start, end }| v1::OffsetRange { start, end });
            let answer = Some(v1::PullAnswer { number, available, consumers, purged, pending });
            v1::PullResponse { answer, ..empty }
        }
        Content::PassedOver(ranges) => {
            let passed_over = |skipped: engine::PassedOver| {
                let engine::PassedOver { offsets: OffsetRange { start, end }, why } = skipped;
                v1::PassedOver { offsets: Some(v1::OffsetRange { start, end }), why }
            };
            v1::PullResponse { passed_over: ranges.into_iter().map(passed_over).collect(), ..empty }
        }
    }
}

/// Encodes the responses of a dispatcher.
fn encode(inlet: Inlet) -> impl Stream<Item = Result<EncodedResponse, Status>> + Send + 'static {
    inlet.into_stream().map(|sent| {
        let (sent, held, receipt) = sent.or_status()?;
        Ok(with_receipt(EncodedResponse::new(&response(sent), held), receipt))
    })
}

/// Tells the dispatcher how far the connection has taken a response.
fn with_receipt(response: EncodedResponse, receipt: Receipt) -> EncodedResponse {
    let pieces = receipt.pieces();
    let took = move |all: bool| {
        if all {
            receipt.complete();
        }
    };
    response.on_end(took).counted(pieces)
}

/// Converts the refusal of a leader, which may be too old for a call.
fn from_leader(status: Status) -> Error {
    if status.code() != tonic::Code::Unimplemented {
        return from_peer(status);
    }
    let text = "the leader of the partition does not know this call; upgrade all brokers";
    Error::new(ErrorKind::FeatureNotEnabled, text)
}

/// Handles a call about one partition with the method `here`, which also checks and authorizes it.
/// If another broker leads the partition, the call is passed to its method `there`.
macro_rules! at_leader {
    ($context:ident, $request:ident, $action:ident, $here:ident, $there:ident) => {{
        use ErrorKind::{NoAnswer, NotLeader, Restarted};
        let session = &$context.session(&$request);
        let request = $request.get_ref();
        match $context.$here(session, request).await {
            Err(Error { kind: NotLeader | NoAnswer | Restarted, .. }) if session.via.is_none() => {}
            response => return response.map(Response::new).or_status(),
        }
        let at = place_of!(session, request).or_status()?;
        let topic = $context.topic_of(session, Action::$action, &at).or_status()?;
        let call = |leader: Leader| async move {
            let Leader::Remote(peer) = leader else {
                return $context.$here(session, request).await;
            };
            let response = SubscriberClient::new(peer).$there(request.clone()).await;
            response.map(Response::into_inner).map_err(from_leader)
        };
        let response = Box::pin($context.gateway.at_leader(session, &topic, at.partition, call));
        response.await.map(Response::new).or_status()
    }};
}

#[weir_rpc::async_service]
impl Subscriber for GrpcContext {
    type StreamingPullStream = Pin<Box<dyn Stream<Item = Result<v1::PullResponse, Status>> + Send>>;

    async fn streaming_pull(
        &self,
        request: Request<Streaming<v1::PullRequest>>,
    ) -> RpcResult<Self::StreamingPullStream> {
        let session = self.session(&request);
        let answers = self.answers(&request);
        let mut requests = request.into_inner();
        let unopened = |text| status::of(Error::new(ErrorKind::InvalidOpen, text));
        let mut first = requests.message().await?.ok_or_else(|| unopened("the stream is empty"))?;
        let open = first.open.take().ok_or_else(|| unopened("the first request has no open"))?;
        bounds::consumer(&open.consumer).or_status()?;
        bounds::pull(&first).or_status()?;
        let place = place_of!(&session, open).or_status()?;
        let place = self.subscriptions.permit(&session, place).or_status()?;
        let receives = if open.messages { Receives::Messages } else { Receives::Batches };
        let standing = Standing { is_passive: open.passive, rank: open.rank, is_alone: open.alone };
        let attached =
            self.subscriptions.attach_as(standing, &place, &open.consumer, receives, &answers);
        let (mut consumer, inlet) = attached.await.or_status()?;

        let gateway = open.takes_offers.then(|| self.subscriptions.distant_gateway(&place));
        let (responses, replies) = match gateway.flatten() {
            Some(gateway) => {
                let (offers, replies) = Offers::new(gateway, answers, inlet);
                (offers.into_stream().boxed().left_stream(), Some(replies))
            }
            None => (encode(inlet).right_stream(), None),
        };

        let (refuse, refused) = oneshot::channel();
        tokio::spawn(async move {
            let mut next = first;
            loop {
                if let Err(failure) = bounds::pull(&next) {
                    return drop(refuse.send(status::of(failure)));
                }
                if next.lost {
                    return consumer.detach().await;
                }
                if let (Some(replies), Some(reply)) = (&replies, next.accept_offer) {
                    let _ = replies.try_send(reply); // there is room for a reply to each offer
                } else if !consumer.update(update(next)).await {
                    return;
                }
                next = tokio::select! {
                    request = requests.message() => match request {
                        Ok(Some(request)) => request,
                        // a consumer leaves by ending its requests
                        ended => {
                            consumer.clean = ended.is_ok();
                            return consumer.detach().await;
                        }
                    },
                    () = consumer.closed() => return,
                };
            }
        });
        // the stream ends with the delivery or with the refusal of a request
        let answers = responses.map(Some).chain(futures::stream::iter([None]));
        let refused = futures::stream::once(refused)
            .filter_map(|why| std::future::ready(why.ok().map(|why| Some(Err(why)))));
        let answers = futures::stream::select(answers, refused)
            .take_while(|answer| std::future::ready(answer.is_some()));
        let answers = answers.filter_map(std::future::ready);
        Ok(response::stream(Box::pin(futures::stream::empty()), answers))
    }

    async fn pull(
        &self,
        request: Request<v1::PullMessagesRequest>,
    ) -> RpcResult<v1::PullMessagesResponse> {
        let session = self.session(&request);
        let answers = self.answers(&request);
        let request = request.into_inner();
        let wait = Duration::from_millis(request.wait_ms.into()).min(WAIT_MAX);
        let at = place(&session, &request.subscription, &request.topic, request.partition);
        if request.probe {
            let name = bounds::consumer(&request.consumer).or_status()?;
            let place = self.subscriptions.permit(&session, at.or_status()?).or_status()?;
            self.quotas().admit_request(&session).await.or_status()?;
            let ready = self.subscriptions.probe(&place, name, wait).await.or_status()?;
            return Ok(Response::new(v1::PullMessagesResponse { messages: Vec::new(), ready }));
        }
        let names = at.or_status()?;
        let spec = PullSpec {
            consumer: request.consumer,
            messages_max: bounds::messages(request.messages_max).or_status()?,
            wait,
            deadline: request.lease_ms.map(Duration::from_millis),
            one_per_key: request.one_per_key,
            topic: Some(names.topic).filter(|topic| !topic.is_empty()),
            partition: request.partition,
        };
        let pulled = self.gateway.pull(&session, &names.subscription, spec, &answers).await;
        let Received { messages, held, handover } = pulled.or_status()?;
        let messages = messages.into_iter().map(received).collect();
        let answer =
            EncodedResponse::new(&v1::PullMessagesResponse { messages, ready: false }, held);
        Ok(response::once(Default::default(), handover.complete_with(answer)))
    }

    type ReceiveStream = futures::stream::Empty<Result<v1::ReceiveResponse, Status>>;

    async fn receive(
        &self,
        request: Request<v1::ReceiveRequest>,
    ) -> RpcResult<Self::ReceiveStream> {
        Ok(response::stream(futures::stream::empty(), self.open_receiver(request).await?))
    }

    async fn acknowledge_ids(
        &self,
        request: Request<v1::AcknowledgeIdsRequest>,
    ) -> RpcResult<v1::SettleIdsResponse> {
        let v1::AcknowledgeIdsRequest { subscription, ack_ids } = request.get_ref();
        self.settle_ids(&request, subscription, ack_ids, Settlement::Ack).await.or_status()
    }

    async fn nack_ids(
        &self,
        request: Request<v1::NackIdsRequest>,
    ) -> RpcResult<v1::SettleIdsResponse> {
        let v1::NackIdsRequest { subscription, ack_ids, .. } = request.get_ref();
        let how = receive::settlement(request.get_ref()).or_status()?;
        self.settle_ids(&request, subscription, ack_ids, how).await.or_status()
    }

    async fn extend_ids(
        &self,
        request: Request<v1::ExtendIdsRequest>,
    ) -> RpcResult<v1::SettleIdsResponse> {
        let v1::ExtendIdsRequest { ref subscription, ref ack_ids, deadline_ms, unstarted } =
            *request.get_ref();
        let how = if unstarted {
            self.check_kept_leases().or_status()?;
            Settlement::Keep { deadline_ms }
        } else {
            Settlement::Extend { deadline_ms }
        };
        self.settle_ids(&request, subscription, ack_ids, how).await.or_status()
    }

    async fn acknowledge(
        &self,
        request: Request<v1::AcknowledgeRequest>,
    ) -> RpcResult<v1::AcknowledgeResponse> {
        at_leader!(self, request, Consume, acknowledge_here, acknowledge)
    }

    async fn acknowledge_with_publish(
        &self,
        request: Request<v1::AcknowledgeWithPublishRequest>,
    ) -> RpcResult<v1::AcknowledgeWithPublishResponse> {
        at_leader!(self, request, Consume, acknowledge_with_publish_here, acknowledge_with_publish)
    }

    async fn nack(&self, request: Request<v1::NackRequest>) -> RpcResult<v1::NackResponse> {
        at_leader!(self, request, Consume, nack_here, nack)
    }

    async fn extend_deadline(
        &self,
        request: Request<v1::ExtendDeadlineRequest>,
    ) -> RpcResult<v1::ExtendDeadlineResponse> {
        at_leader!(self, request, Consume, extend_deadline_here, extend_deadline)
    }

    async fn settle(&self, request: Request<v1::SettleRequest>) -> RpcResult<v1::SettleResponse> {
        let session = self.session(&request);
        let answers = self.answers(&request);
        let request = request.into_inner();
        let items = leases::items(request.leases).or_status()?;
        let place = place_of!(&session, request).or_status()?;
        let place = self.subscriptions.permit(&session, place).or_status()?;
        let refused = leases::failures(self.subscriptions.settle(&place, items).await.or_status()?);
        let refused = refused.map(|(index, error)| v1::RefusedLease { index, error }).collect();
        Ok(response::within(v1::SettleResponse { refused }, || answers).await)
    }

    async fn get_position(
        &self,
        request: Request<v1::GetPositionRequest>,
    ) -> RpcResult<v1::GetPositionResponse> {
        let session = self.session(&request);
        let v1::GetPositionRequest { subscription, partition, topic } = request.get_ref();
        let place = place(&session, subscription, topic, *partition).or_status()?;
        let found = self.subscriptions.progress(&session, place).await.or_status()?;
        Ok(Response::new(v1::GetPositionResponse { offset: found.offset, backlog: found.backlog }))
    }

    async fn list_consumers(
        &self,
        request: Request<v1::ListConsumersRequest>,
    ) -> RpcResult<v1::ListConsumersResponse> {
        let listed = self.consumers_here(&self.session(&request), request.get_ref()).await;
        Ok(self.charged(&request, listed.or_status()?).await)
    }

    async fn describe_message(
        &self,
        request: Request<v1::MessageRequest>,
    ) -> RpcResult<v1::DescribeMessageResponse> {
        at_leader!(self, request, Describe, describe_message_here, describe_message)
    }

    async fn skip(&self, request: Request<v1::SkipRequest>) -> RpcResult<v1::SkipResponse> {
        at_leader!(self, request, Seek, skip_here, skip)
    }

    async fn redrive(
        &self,
        request: Request<v1::MessageRequest>,
    ) -> RpcResult<v1::AcknowledgeWithPublishResponse> {
        at_leader!(self, request, Consume, redrive_here, redrive)
    }

    async fn seek(&self, request: Request<v1::SeekRequest>) -> RpcResult<v1::SeekResponse> {
        at_leader!(self, request, Seek, seek_here, seek)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use proptest::prelude::*;
    use weir_engine::model::LogBatch;
    use weir_records::Record;

    fn bytes() -> impl Strategy<Value = Bytes> {
        proptest::collection::vec(any::<u8>(), 0..300).prop_map(Bytes::from)
    }

    prop_compose! {
        fn delivered()(
            (topic, offset) in (".{0,300}", any::<u64>()),
            (partition, delivery_attempt) in any::<(u32, u32)>(),
            (append_time_ms, subscription_id, timestamp_ms) in any::<(u64, u64, i64)>(),
            (key, value) in (proptest::option::of(bytes()), proptest::option::of(bytes())),
            headers in
                proptest::collection::vec((".{0,9}", proptest::option::of(bytes())), 0..9),
        ) -> Message {
            let record = Record { key, value, headers, timestamp_ms };
            Message {
                topic, partition, offset, delivery_attempt, append_time_ms, subscription_id, record,
                lease: u64::MAX, is_redelivered: true, is_in_doubt: true, is_in_run: false,
            }
        }
    }

    proptest! {
        /// Memory is reserved by this size, and answers are at most as large as clients accept.
        #[test]
        fn no_response_is_larger_than_the_size_that_was_reserved_for_it(
            messages in proptest::collection::vec(delivered(), 1..20),
            (batches, data) in (1usize..20, bytes()),
            whys in proptest::collection::vec(".{0,200}", 1..20),
            high_watermark in any::<u64>(),
        ) {
            let batch = LogBatch {
                base_offset: u64::MAX,
                count: u32::MAX,
                term: u64::MAX,
                append_time_ms: u64::MAX,
                data,
            };
            let offsets = OffsetRange { start: u64::MAX - 1, end: u64::MAX };
            let redelivered = vec![(u64::MAX, u32::MAX); batches];
            let batches = vec![batch; batches];
            let skipped = |why| engine::PassedOver { offsets, why };
            for content in [
                Content::Messages(messages),
                Content::Batches { batches, offsets, redelivered },
                Content::PassedOver(whys.into_iter().map(skipped).collect()),
            ] {
                let sent = engine::Response { high_watermark, content, confirm_starts: true };
                let reserved = sent.bytes_max();
                prop_assert!(response::wire_bytes(&response(sent)) <= reserved);
            }
        }
    }
}
