//! Encoded responses that contain messages. tonic keeps the buffer of a stream's last response
//! until the next one, and passes each to HTTP/2 as a whole. Here a response is encoded when the
//! connection requests it and passed on in pieces as windows open. Its bytes belong to the
//! [budget](weir_engine::memory::budget) until the last piece is written. Responses that tonic
//! encodes have their memory reserved before they are built ([`Reserving`]).

use bytes::{BufMut as _, Bytes};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use parking_lot::Mutex;
use prost::Message;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;
use tonic::{Response, Status};
use weir_engine::memory::budget::{Answers, Budget, Connection, Held};

/// Size of the pieces that are passed to HTTP/2; an answer counts as handed out with its last one.
const PIECE_BYTES: usize = 64 << 10;
/// Largest answer outside the budget, in bytes; it is smaller than the state of its call.
const SMALL_BYTES_MAX: usize = 512;
/// Size of gRPC's message prefix: a flag and the length.
pub const PREFIX_BYTES: usize = 5;

/// Size of an answer on the wire, in bytes.
pub fn wire_bytes(message: &impl Message) -> usize {
    message.encoded_len() + PREFIX_BYTES
}

/// Callback at the end of an answer: true if it was handed out, false if it was dropped before.
pub struct OnEnd(Option<Box<dyn FnOnce(bool) + Send>>);

impl OnEnd {
    fn handed_out(mut self) {
        if let Some(end) = self.0.take() {
            end(true);
        }
    }
}

impl Drop for OnEnd {
    fn drop(&mut self) {
        if let Some(end) = self.0.take() {
            end(false);
        }
    }
}

/// An encoded answer.
pub struct EncodedResponse {
    bytes: Bytes,
    end: OnEnd,
    pieces: Option<Arc<AtomicU64>>,
}

/// Bytes with their part of the budget.
struct Owned<B, H> {
    bytes: B,
    _held: H,
}

impl<B: AsRef<[u8]>, H> AsRef<[u8]> for Owned<B, H> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

/// Returns bytes that keep their part of the budget until they are dropped.
pub fn holding(bytes: Vec<u8>, held: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Owned { bytes, _held: held })
}

impl EncodedResponse {
    /// Encodes a message. What `held` has beyond its size is returned to the budget at once, the
    /// rest when its bytes are written.
    pub fn new(message: &impl Message, held: Held) -> Self {
        Self::several(std::slice::from_ref(message), held)
    }

    /// As [`Self::new`], for consecutive messages of a stream.
    pub fn several(messages: &[impl Message], mut held: Held) -> Self {
        let size = messages.iter().map(wire_bytes).sum();
        held.shrink_to(size);
        let mut bytes = Vec::with_capacity(size);
        for message in messages {
            bytes.put_bytes(0, PREFIX_BYTES);
            let start = bytes.len();
            message.encode_raw(&mut bytes);
            let length = u32::try_from(bytes.len() - start).unwrap_or(u32::MAX).to_be_bytes();
            bytes[start - length.len()..start].copy_from_slice(&length);
        }
        Self { bytes: holding(bytes, held), end: OnEnd(None), pieces: None }
    }

    /// Sets the callback at the end of the answer.
    pub fn on_end(self, end: impl FnOnce(bool) + Send + 'static) -> Self {
        Self { end: OnEnd(Some(Box::new(end))), ..self }
    }

    /// Counts the pieces that are handed out in `pieces`.
    pub fn counted(self, pieces: Arc<AtomicU64>) -> Self {
        Self { pieces: Some(pieces), ..self }
    }

    fn into_frames(self) -> impl Stream<Item = Frame<Bytes>> {
        let Self { mut bytes, end, pieces } = self;
        let mut end = Some(end);
        let next = move || {
            if bytes.is_empty() {
                return None;
            }
            let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
            if let Some(pieces) = &pieces {
                pieces.fetch_add(1, Ordering::Relaxed);
            }
            if let Some(end) = end.take_if(|_| bytes.is_empty()) {
                end.handed_out();
            }
            Some(Frame::data(piece))
        };
        futures::stream::iter(std::iter::from_fn(next))
    }
}

/// The body that replaces tonic's in `call_layer.rs`.
#[derive(Clone)]
struct Replacement(Arc<Mutex<Option<Body>>>);

/// Builds a response whose body is a stream of answers. tonic's own body is discarded.
pub fn stream<T>(
    placeholder: T,
    answers: impl Stream<Item = Result<EncodedResponse, Status>> + Send + 'static,
) -> Response<T> {
    let frames = answers.flat_map(|answer| match answer {
        Ok(answer) => answer.into_frames().map(Ok).left_stream(),
        Err(status) => futures::stream::iter([Err(status)]).right_stream(),
    });
    // the first error ends the stream; a status always comes last
    let ended = futures::stream::iter([Err(Status::new(tonic::Code::Ok, ""))]);
    let frames = frames.chain(ended).scan(false, |over, frame| {
        let frame = (!*over).then_some(frame);
        *over |= matches!(frame, Some(Err(_)));
        futures::future::ready(frame)
    });
    let frames = frames.map(|frame| {
        frame.or_else(|status| {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers)?;
            Ok::<_, Status>(Frame::trailers(trailers))
        })
    });
    let mut response = Response::new(placeholder);
    let body = Body::new(StreamBody::new(frames));
    response.extensions_mut().insert(Replacement(Arc::new(Mutex::new(Some(body)))));
    response
}

/// Builds a response with one answer.
pub fn once<T>(placeholder: T, answer: EncodedResponse) -> Response<T> {
    stream(placeholder, futures::stream::iter([Ok(answer)]))
}

/// Builds a response that is usually small. Only a larger one waits for memory.
pub async fn within<T: Message + Default>(
    message: T,
    answers: impl FnOnce() -> Answers,
) -> Response<T> {
    let bytes = wire_bytes(&message);
    if bytes <= SMALL_BYTES_MAX {
        return Response::new(message);
    }
    let held = answers().take(bytes).await;
    once(T::default(), EncodedResponse::new(&message, held))
}

/// Takes the body of a [`stream`] from its response.
pub fn take_body(response: &mut http::Response<Body>) -> Option<Body> {
    let Replacement(body) = response.extensions_mut().remove()?;
    body.lock().take()
}

/// A service whose answers tonic encodes, with memory of the budget for status. Each call reserves
/// it before it starts, and returns it when its last byte is written.
#[derive(Clone)]
pub struct Reserving<S> {
    service: S,
    budget: Budget,
    bytes: usize,
}

impl<S> Reserving<S> {
    /// Reserves `bytes` for each call of a service.
    pub fn new(service: S, budget: &Budget, bytes: usize) -> Self {
        Self { service, budget: budget.clone(), bytes }
    }
}

impl<S: NamedService> NamedService for Reserving<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, B> Service<http::Request<B>> for Reserving<S>
where
    S: Service<http::Request<B>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let connection = request.extensions().get::<Arc<Connection>>().cloned();
        let answers = self.budget.status(connection.unwrap_or_default());
        let bytes = self.bytes;
        let answer = self.service.call(request);
        Box::pin(async move {
            let held = Arc::new(answers.take(bytes).await);
            let own = move |bytes: Bytes| Bytes::from_owner(Owned { bytes, _held: held.clone() });
            let own = move |frame: Frame<Bytes>| frame.map_data(&own);
            Ok(answer.await?.map(|body| Body::new(body.map_frame(own))))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::sync::atomic::AtomicUsize;
    use weir_engine::memory::budget::ANSWER_BYTES_MAX;
    use weir_proto::v1;

    fn answer(bytes: usize, budget: &Budget, handed: &Arc<AtomicUsize>) -> EncodedResponse {
        let message = v1::Message { value: Some(vec![7; bytes].into()), ..Default::default() };
        let held = budget.answers(Default::default()).try_take(wire_bytes(&message)).unwrap();
        let handed = handed.clone();
        EncodedResponse::new(&message, held).on_end(move |all| {
            handed.fetch_add(if all { 1 } else { 100 }, Ordering::SeqCst);
        })
    }

    fn body_of(response: Response<()>) -> Body {
        let (_, (), extensions) = response.into_parts();
        let mut response = http::Response::new(Body::empty());
        *response.extensions_mut() = extensions;
        take_body(&mut response).unwrap()
    }

    #[tokio::test]
    async fn an_answer_is_in_the_budget_until_its_last_piece_is_gone() {
        let (budget, handed) = (Budget::default(), Arc::new(AtomicUsize::new(0)));
        let fresh = budget.answers(Default::default()).answer_bytes_max();
        let large = answer(150_000, &budget, &handed);
        let mut body = body_of(once((), large));
        let mut pieces = Vec::new();
        let mut status = None;
        while let Some(frame) = body.frame().await {
            match frame.unwrap().into_data() {
                Ok(piece) => {
                    assert!(piece.len() <= PIECE_BYTES);
                    pieces.push(piece);
                    assert_eq!(handed.load(Ordering::SeqCst), usize::from(pieces.len() == 3));
                }
                Err(frame) => status = frame.into_trailers().ok(),
            }
        }
        assert_eq!(status.unwrap()["grpc-status"], "0");
        let whole: Vec<u8> = pieces.iter().flat_map(|p| p.iter().copied()).collect();
        assert_eq!(u32::from_be_bytes(whole[1..5].try_into().unwrap()) as usize, whole.len() - 5);
        assert_eq!(v1::Message::decode(&whole[5..]).unwrap().value.unwrap().len(), 150_000);
        drop(body);
        let last = pieces.pop();
        drop(pieces);
        assert!(
            budget.answers(Default::default()).answer_bytes_max() < fresh,
            "the last piece is not written yet"
        );
        drop(last);
        assert_eq!(budget.answers(Default::default()).answer_bytes_max(), fresh);
    }

    #[test]
    fn an_answer_that_is_not_read_holds_only_its_size() {
        let budget = Budget::default();
        let reserve = || budget.metadata(Default::default()).try_take(ANSWER_BYTES_MAX);
        let answer =
            |_| EncodedResponse::new(&v1::Message::default(), reserve().expect("memory is free"));
        let unread: Vec<EncodedResponse> = (0..1_000).map(answer).collect();
        drop(unread);
    }

    #[tokio::test]
    async fn a_failure_ends_the_stream_and_what_was_not_handed_out_says_so() {
        let (budget, handed) = (Budget::default(), Arc::new(AtomicUsize::new(0)));
        let (first, second) = (answer(10, &budget, &handed), answer(100_000, &budget, &handed));
        let answers = [Ok(first), Err(Status::aborted("over")), Ok(second)];
        let mut body = body_of(stream((), futures::stream::iter(answers)));
        assert!(body.frame().await.unwrap().unwrap().is_data());
        let trailers = body.frame().await.unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(
            (&trailers["grpc-status"], &trailers["grpc-message"]),
            (&"10".parse().unwrap(), &"over".parse().unwrap())
        );
        assert!(body.frame().await.is_none());
        drop(body);
        assert_eq!(handed.load(Ordering::SeqCst), 101);
    }

    /// A service of tonic.
    struct Pages;

    impl Service<http::Request<()>> for Pages {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = std::future::Ready<Result<http::Response<Body>, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: http::Request<()>) -> Self::Future {
            let page = http_body_util::Full::new(Bytes::from_static(b"page"));
            std::future::ready(Ok(http::Response::new(Body::new(page))))
        }
    }

    #[tokio::test]
    async fn answers_that_tonic_encodes_are_in_the_budget_until_they_are_written() {
        let budget = Budget::default();
        let mut pages = Reserving::new(Pages, &budget, ANSWER_BYTES_MAX);
        let mut call = || pages.call(http::Request::new(())).now_or_never();
        let mut unread = Vec::new();
        while let Some(Ok(page)) = call() {
            unread.push(page.into_body());
        }
        assert_eq!(unread.len(), budget.status.limit() / ANSWER_BYTES_MAX);
        let mut body = unread.remove(0);
        let bytes = body.frame().await.unwrap().unwrap().into_data().unwrap();
        drop(body);
        assert_eq!(&bytes[..], b"page");
        assert!(call().is_none(), "the page is not written yet");
        drop(bytes);
        assert!(call().is_some());
    }
}
