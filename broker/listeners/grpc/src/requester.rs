//! Request and reply: the stream of an [inbox](weir_engine::Inbox), and replies to it.

use crate::GrpcContext;
use crate::publisher::record;
use futures::FutureExt as _;
use std::pin::Pin;
use std::task::Poll;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::inbox_closed;
use weir_engine::memory::budget::Answers;
use weir_proto::v1;
use weir_proto::v1::requester_server::Requester;
use weir_records::Record;
use weir_rpc::api::RpcResult;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::{self, OrStatus as _};

/// Limit of unread replies in an inbox; further ones are refused.
const UNREAD_MAX: usize = 128;
/// Largest reply with its headers, in bytes: a value of 1 MiB and 64 KiB for the rest.
const MESSAGE_BYTES_MAX: usize = (1 << 20) + (64 << 10);

#[weir_rpc::async_service]
impl Requester for GrpcContext {
    type InboxStream =
        Pin<Box<dyn futures::Stream<Item = Result<v1::InboxMessage, Status>> + Send>>;

    async fn inbox(&self, request: Request<v1::InboxRequest>) -> RpcResult<Self::InboxStream> {
        let budget = self.answers(&request);
        let (sender, mut answers) = mpsc::channel(UNREAD_MAX);
        let to = sender.clone();
        let within = budget.clone();
        let receive = move |reply| enqueue(&to, &within, reply);
        let inbox = self.inboxes.open(&self.session(&request), receive).or_status()?;
        let first = v1::InboxMessage { address: inbox.address(), message: None };
        let held = budget.take(response::wire_bytes(&first)).await;
        let _ = sender.try_send(EncodedResponse::new(&first, held));
        // The inbox is open until it is revoked, or until the stream is dropped.
        let mut revocation = Box::pin(async move { inbox.revocation().await }.fuse());
        let answers = futures::stream::poll_fn(move |cx| match revocation.poll_unpin(cx) {
            Poll::Ready(error) => Poll::Ready(Some(Err(status::of(error)))),
            Poll::Pending => answers.poll_recv(cx).map(|answer| answer.map(Ok)),
        });
        Ok(response::stream(Box::pin(futures::stream::empty()), answers))
    }

    async fn reply(&self, request: Request<v1::ReplyRequest>) -> RpcResult<v1::ReplyResponse> {
        let session = self.session(&request);
        let v1::ReplyRequest { address, message } = request.into_inner();
        let message = message
            .ok_or_else(|| Error::new(ErrorKind::Empty, "the message is missing"))
            .or_status()?;
        let message: v1::Message = record(message).into();
        check_size(&message).or_status()?;
        self.inboxes.reply(&session, address, message.into()).await.or_status()?;
        Ok(Response::new(v1::ReplyResponse {}))
    }
}

fn check_size(message: &v1::Message) -> Result<(), Error> {
    if prost::Message::encoded_len(message) <= MESSAGE_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "a reply can have at most {MESSAGE_BYTES_MAX} bytes with headers; \
         publish larger data to a topic and reply with its offset"
    );
    Err(Error::new(ErrorKind::TooLarge, text))
}

/// Encodes a reply for the stream of an inbox, within the budget of its connection.
fn enqueue(
    to: &mpsc::Sender<EncodedResponse>,
    budget: &Answers,
    reply: Record,
) -> Result<(), Error> {
    let message = reply.into();
    check_size(&message)?;
    let message = v1::InboxMessage { address: String::new(), message: Some(message) };
    let held = budget.try_take(response::wire_bytes(&message));
    match held.map(|held| to.try_send(EncodedResponse::new(&message, held))) {
        Some(Ok(())) => Ok(()),
        Some(Err(mpsc::error::TrySendError::Closed(_))) => Err(inbox_closed()),
        None | Some(Err(mpsc::error::TrySendError::Full(_))) => {
            Err(Error::new(ErrorKind::InboxFull, "the requester does not read its replies"))
        }
    }
}
