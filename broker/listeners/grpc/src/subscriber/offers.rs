//! The responses to a gateway in another zone. An *offer* is a response without the records that the
//! gateway can read from its replica. The complete response stays here, in the budget, until the
//! gateway replies, and is sent if it refuses. No delivery therefore depends on that replica.

use super::{response, with_receipt};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;
use weir_engine::error::Error;
use weir_engine::memory::budget::{Answers, Held};
use weir_engine::subscribe::nearby::DistantGateway;
use weir_engine::subscribe::outlet::{Inlet, Receipt};
use weir_engine::subscribe::response::{Content, Message, Response};
use weir_proto::v1;
use weir_rpc::response::{EncodedResponse, wire_bytes};
use weir_rpc::status::OrStatus as _;

/// Limit of the offers without a reply.
const OPEN_MAX: usize = 16;
/// Size of their complete responses from which no further one is made, in bytes.
const OPEN_BYTES_MAX: usize = 2 << 20;
/// Size of messages, in bytes, below which an offer saves too little for its reply.
const OFFER_BYTES_MIN: usize = 4 << 10;
/// Time without offers after a refusal, which has delayed its messages.
const PAUSE: Duration = Duration::from_secs(1);

/// The leader's end of a stream with offers.
pub(super) struct Offers {
    gateway: DistantGateway,
    answers: Answers,
    responses: BoxStream<'static, Result<(Response, Held, Receipt), Error>>,
    replies: mpsc::Receiver<bool>,
    /// The complete responses of the offers without a reply, in order. They do not count as taken,
    /// so the leases of a slow consumer are extended.
    open: VecDeque<(Response, Held, Receipt)>,
    /// A response that is no offer. It must not overtake an offer that will be refused.
    waiting: Option<EncodedResponse>,
    paused_until: Instant,
}

impl Offers {
    /// Also returns the queue for the gateway's replies.
    pub(super) fn new(
        gateway: DistantGateway,
        answers: Answers,
        inlet: Inlet,
    ) -> (Box<Self>, mpsc::Sender<bool>) {
        let (sender, replies) = mpsc::channel(OPEN_MAX);
        let offers = Self {
            gateway,
            answers,
            responses: inlet.into_stream().boxed(),
            replies,
            open: VecDeque::new(),
            waiting: None,
            paused_until: Instant::now(),
        };
        (Box::new(offers), sender)
    }

    /// The stream ends with its first error.
    pub(super) fn into_stream(
        self: Box<Self>,
    ) -> impl Stream<Item = Result<EncodedResponse, Status>> + Send + 'static {
        futures::stream::try_unfold(self, |mut offers| async move {
            let next = offers.next().await.transpose().or_status();
            next.map(|response| response.zip(Some(offers)))
        })
    }

    async fn next(&mut self) -> Option<Result<EncodedResponse, Error>> {
        loop {
            if self.open.is_empty() && self.waiting.is_some() {
                return self.waiting.take().map(Ok);
            }

            let bytes: usize = self.open.iter().map(|(_, held, _)| held.bytes()).sum();
            let has_room = self.open.len() < OPEN_MAX && bytes < OPEN_BYTES_MAX;
            let next = tokio::select! {
                biased;
                reply = self.replies.recv(), if !self.open.is_empty() => match reply {
                    Some(is_accepted) => self.take_reply(is_accepted),
                    None => return self.skip_to_end().await.map(Err),
                },
                sent = self.responses.next(), if has_room && self.waiting.is_none() => match sent? {
                    Ok((sent, held, receipt)) => self.offer_or_queue(sent, held, receipt),
                    Err(error) => return Some(Err(error)),
                },
            };
            if let Some(next) = next {
                return Some(Ok(next));
            }
        }
    }

    /// Replies end when the consumer is detached. Any further message could then follow a gap.
    async fn skip_to_end(&mut self) -> Option<Error> {
        loop {
            if let Err(error) = self.responses.next().await? {
                return Some(error);
            }
        }
    }

    /// Ends the oldest offer. Returns its complete response if it was refused.
    fn take_reply(&mut self, is_accepted: bool) -> Option<EncodedResponse> {
        let (complete, held, receipt) = self.open.pop_front()?;
        self.gateway.count_reply(is_accepted);
        if is_accepted {
            receipt.complete();
            return None;
        }

        self.paused_until = Instant::now() + PAUSE;
        Some(with_receipt(self.encode(&response(complete), held), receipt))
    }

    fn offer_or_queue(
        &mut self,
        sent: Response,
        held: Held,
        receipt: Receipt,
    ) -> Option<EncodedResponse> {
        let Some(offer) = self.offer(&sent) else {
            self.waiting = Some(with_receipt(self.encode(&response(sent), held), receipt));
            return None;
        };

        receipt.mark_offered();
        self.open.push_back((sent, held, receipt));
        Some(offer)
    }

    fn offer(&self, sent: &Response) -> Option<EncodedResponse> {
        let Content::Messages(messages) = &sent.content else { return None };
        let in_runs = messages.iter().filter(|message| message.is_in_run);
        let bytes: usize = in_runs.map(Message::bytes_max).sum();
        let is_paused = Instant::now() < self.paused_until;
        if bytes < OFFER_BYTES_MIN || is_paused || !self.gateway.has_replica() {
            return None;
        }

        let mut offer = v1::PullResponse { offered_bytes: bytes as u64, ..response(sent.clone()) };
        for (lease, message) in offer.messages.iter_mut().zip(messages) {
            if message.is_in_run {
                lease.message = None;
            }
        }

        let held = self.answers.try_take(wire_bytes(&offer))?;
        Some(self.encode(&offer, held))
    }

    fn encode(&self, response: &v1::PullResponse, held: Held) -> EncodedResponse {
        if !response.messages.is_empty() {
            self.gateway.count_sent(wire_bytes(response));
        }
        EncodedResponse::new(response, held)
    }
}
