//! Bodies of requests within the memory budget. A request has its memory from its first bytes until
//! it is handled, however slowly they arrive and however much more it takes once it is decoded.
//!
//! A request that finds no memory waits and holds only its first bytes. While others wait, requests
//! that did not arrive within 20 s are refused. So unfinished requests do not keep the memory from
//! others. A request is also refused if its principal holds more than its share.

use crate::request_size::RequestReader;
use crate::response::PREFIX_BYTES;
use crate::status;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body::{Body as _, Frame};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::{Requests, STALLED_AFTER};
use weir_engine::memory::{CallerKey, Pool, Reservation};
use weir_engine::metrics::Metrics;
use weir_proto::MESSAGE_BYTES_MAX;

/// If a request begins with this many bytes, its prefix is passed on alone. After a prefix, tonic
/// grows its buffer by the length of the request, which copies all that it has buffered.
const SPLIT_BYTES_MIN: usize = 16 << 10;

/// Memory of a request. The body has it while the request arrives, and the call until its response.
pub(crate) type RequestMemory = Arc<Mutex<Reservation>>;

/// The body of a call, which passes requests on once they have their memory.
pub struct RequestBody {
    body: Body,
    reader: RequestReader,
    pool: Pool,
    pub(crate) memory: RequestMemory,
    /// bytes that wait, and the grown reservation of their request unless the wait is too long
    waiting: Option<(Bytes, BoxFuture<'static, Option<Reservation>>)>,
    /// bytes that have their memory, and follow a prefix that was passed on alone
    after_prefix: Option<Bytes>,
    /// completes if the request has not arrived in time, and others need its memory
    overdue: Option<BoxFuture<'static, ()>>,
    arrival_max: Duration,
    /// counts the refusal of a call that publishes, whose handler never sees it
    pub(crate) publish_metrics: Option<Arc<Metrics>>,
}

fn no_memory() -> Error {
    let text = "the broker has no memory for the request, or waited too long for its end; retry";
    Error::new(ErrorKind::Overloaded, text)
}

impl RequestBody {
    /// Puts the body of a call into its pool, within the share of `caller` if there is one.
    pub(crate) fn new(
        body: Body,
        reader: RequestReader,
        requests: &Requests,
        caller: Option<CallerKey>,
    ) -> Self {
        let pool = if reader.is_stream() { &requests.streams } else { &requests.calls };
        Self {
            body,
            reader,
            pool: pool.clone(),
            memory: Arc::new(Mutex::new(pool.empty(caller))),
            waiting: None,
            after_prefix: None,
            overdue: None,
            arrival_max: STALLED_AFTER,
            publish_metrics: None,
        }
    }

    fn refusal(&self, error: impl Into<Error>) -> Status {
        let error = error.into();
        if let Some(metrics) = &self.publish_metrics {
            metrics.requests.count_publish(Some(&error));
        }
        status::of(error)
    }

    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut reservation = self.memory.lock();
        reservation.check_calls().map_err(|shortage| self.refusal(shortage))?;
        if self.reader.is_stream() {
            // the earlier requests of a stream were handled if it is read again
            reservation.shrink_to(self.reader.unfinished_bytes().unwrap_or(0));
        }
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if polled.is_pending() && reservation.amount() > 0 {
            let overdue = self.overdue.get_or_insert_with(|| {
                let pool = self.pool.clone();
                let time = self.arrival_max;
                async move { pool.overdue(time).await }.boxed()
            });
            ready!(overdue.poll_unpin(cx));
            self.overdue = None;
            return Poll::Ready(Some(Err(self.refusal(no_memory()))));
        }
        polled
    }

    /// Reserves `bytes` for the request to which `data` belongs, and returns that unless it waits.
    /// A principal that has used its share is refused: a request that waited for it could block the
    /// window that the others need to end. Anonymous clients at one address wait for each other.
    fn admit(&mut self, data: Bytes, bytes: usize) -> Result<Option<Bytes>, Status> {
        let mut reservation = self.memory.lock();
        let Err(shortage) = reservation.try_grow_to(bytes) else { return Ok(Some(data)) };
        if shortage.is_of_share && !reservation.is_anonymous() {
            return Err(self.refusal(shortage));
        }
        if self.pool.is_congested() || reservation.try_exceed_to(data.len()).is_err() {
            return Err(self.refusal(no_memory()));
        }
        let grown = std::mem::replace(&mut *reservation, self.pool.empty(None)).grown_to(bytes);
        let grown = tokio::time::timeout(self.arrival_max, grown).map(Result::ok);
        self.waiting = Some((data, grown.boxed()));
        self.overdue = None;
        Ok(None)
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(data) = this.after_prefix.take() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if let Some((data, grown)) = &mut this.waiting {
            let grown = ready!(grown.poll_unpin(cx));
            let frame = Frame::data(std::mem::take(data));
            this.waiting = None;
            *this.memory.lock() = grown.ok_or_else(|| this.refusal(no_memory()))?;
            return Poll::Ready(Some(Ok(frame)));
        }
        let frame = match ready!(this.poll_body(cx)) {
            Some(Ok(frame)) => frame,
            end => return Poll::Ready(end),
        };
        let data = match frame.into_data() {
            Ok(data) => data,
            Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
        };
        let begins_request = this.reader.unfinished_bytes().is_none();
        let whole = this.reader.whole();
        let bytes = this.reader.read(&data).max(data.len());
        if this.reader.whole() > whole {
            this.overdue = None;
        }
        if let Some(bytes_max) = this.reader.exceeded_limit() {
            let text = format!("a request of this method has at most {bytes_max} bytes; divide it");
            return Poll::Ready(Some(Err(status::of(Error::new(ErrorKind::TooLarge, text)))));
        }
        if bytes > MESSAGE_BYTES_MAX {
            let text = format!(
                "the request needs more than {MESSAGE_BYTES_MAX} bytes of memory once it is \
                 decoded; divide it"
            );
            return Poll::Ready(Some(Err(status::of(Error::new(ErrorKind::TooLarge, text)))));
        }
        match this.admit(data, bytes)? {
            Some(mut data) => {
                if begins_request && data.len() >= SPLIT_BYTES_MIN {
                    this.after_prefix = Some(data.split_off(PREFIX_BYTES));
                }
                Poll::Ready(Some(Ok(Frame::data(data))))
            }
            None => Pin::new(this).poll_frame(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt as _;
    use http_body_util::{BodyExt as _, StreamBody};
    use tonic::Code;
    use weir_engine::memory::budget::{Budget, TOTAL_MIN};

    // the methods with the largest requests
    const CALL: &str = "/weir.v1.Peer/Forward";
    const STREAM: &str = "/weir.v1.Peer/Exchange";

    /// Creates a call that sends these bytes, and then nothing.
    fn call(path: &str, requests: &Requests, bytes: Vec<u8>) -> RequestBody {
        call_of(None, path, requests, bytes)
    }

    fn call_of(
        by: Option<CallerKey>,
        path: &str,
        requests: &Requests,
        bytes: Vec<u8>,
    ) -> RequestBody {
        let sent = futures::stream::iter([Ok::<_, Status>(Frame::data(Bytes::from(bytes)))]);
        let body = Body::new(StreamBody::new(sent.chain(futures::stream::pending())));
        let reader = RequestReader::new(&crate::request_size::METHODS, path);
        RequestBody::new(body, reader, requests, by)
    }

    /// Returns the prefix and the first 1,000 bytes of a request.
    fn begun(length: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend((length as u32).to_be_bytes());
        bytes.extend([0; 1000]);
        bytes
    }

    fn next(body: &mut RequestBody) -> Option<Result<Bytes, Code>> {
        let frame = body.frame().now_or_never()?.expect("the body has no end");
        Some(frame.map(|frame| frame.into_data().unwrap()).map_err(|status| status.code()))
    }

    #[tokio::test]
    async fn a_principal_leaves_request_memory_for_others_and_for_its_acknowledgements() {
        for path in [CALL, STREAM] {
            let requests = Budget::default().client_requests();
            let send = |principal: &str, bytes| {
                let by = Some(CallerKey::Principal(principal.into()));
                let mut body = call_of(by, path, &requests, begun(bytes));
                next(&mut body).expect("it does not wait").map(|_| body)
            };
            let held: Vec<_> = std::iter::from_fn(|| send("a", 1 << 20).ok()).collect();
            assert!((60..=65).contains(&held.len()), "{}", held.len());
            assert_eq!(send("a", 1 << 20).err(), Some(Code::ResourceExhausted));
            assert!(send("a", 1000).is_ok() && send("b", 20 << 20).is_ok());
            let small: Vec<_> = std::iter::from_fn(|| send("a", 15 << 10).ok()).collect();
            assert!(send("b", 10 << 20).is_ok(), "{} small ones hold the rest", small.len());
            drop((held, small));
            assert!(send("a", 60 << 20).is_ok());
        }
    }

    #[tokio::test]
    async fn unfinished_requests_are_bounded_and_leave_memory_for_smaller_ones() {
        for path in [CALL, STREAM] {
            let requests = Budget::default().client_requests();
            let mut unfinished: Vec<_> =
                (0..25).map(|_| call(path, &requests, begun(60 << 20))).collect();
            let passed = unfinished.iter_mut().filter_map(next).map(Result::unwrap).count();
            assert_eq!(passed, 1, "{path}");
            let mut smaller = call(path, &requests, begun(20 << 20));
            assert!(matches!(next(&mut smaller), Some(Ok(_))), "{path}");
            unfinished.clear();
            let mut large = call(path, &requests, begun(60 << 20));
            assert!(next(&mut large).is_none(), "the smaller one has some of it");
            drop(smaller);
            assert!(matches!(next(&mut large), Some(Ok(_))), "{path}");
        }
    }

    #[tokio::test]
    async fn an_unfinished_request_ends_once_others_need_its_memory() {
        let requests = Budget::default().client_requests();
        let mut first = call(CALL, &requests, begun(60 << 20));
        first.arrival_max = Duration::ZERO;
        assert!(matches!(next(&mut first), Some(Ok(_))));
        assert!(next(&mut first).is_none(), "nobody needs the memory");
        let mut second = call(CALL, &requests, begun(60 << 20));
        assert!(next(&mut second).is_none());
        assert_eq!(first.frame().await.unwrap().unwrap_err().code(), Code::ResourceExhausted);
        drop(first);
        assert!(matches!(next(&mut second), Some(Ok(_))));
    }

    #[tokio::test]
    async fn a_request_has_its_memory_until_it_is_handled() {
        let requests = Budget::default().client_requests();
        let is_held = |pool: &Pool| pool.free() < pool.limit();
        let mut stream = call(STREAM, &requests, begun(1000));
        assert!(next(&mut stream).is_some() && is_held(&requests.streams));
        assert!(next(&mut stream).is_none(), "the next request is awaited");
        assert!(!is_held(&requests.streams));
        let mut body = call(CALL, &requests, begun(1000));
        let of_call = body.memory.clone();
        assert!(next(&mut body).is_some() && next(&mut body).is_none());
        drop(body); // tonic drops it before it calls the handler
        assert!(is_held(&requests.calls));
        drop(of_call);
        assert!(!is_held(&requests.calls));
    }

    #[tokio::test]
    async fn a_large_request_follows_its_prefix_and_keeps_its_memory_meanwhile() {
        let requests = Budget::default().client_requests();
        let mut sent = begun(SPLIT_BYTES_MIN);
        sent.resize(PREFIX_BYTES + SPLIT_BYTES_MIN, 0);
        let mut body = call(STREAM, &requests, sent.clone());

        for piece in [&sent[..PREFIX_BYTES], &sent[PREFIX_BYTES..]] {
            assert_eq!(next(&mut body).unwrap().unwrap(), piece);
            assert!(body.memory.lock().amount() >= SPLIT_BYTES_MIN);
        }
        assert!(next(&mut body).is_none());
    }

    #[tokio::test]
    async fn the_largest_anonymous_requests_take_turns_in_the_smallest_broker() {
        let requests = Budget::new(TOTAL_MIN).client_requests();
        let send = |_| call_of(Some(CallerKey::Anonymous(None)), CALL, &requests, begun(64 << 20));
        let mut all: Vec<_> = (0..5).map(send).collect();
        while !all.is_empty() {
            let passed: Vec<_> = all.iter_mut().map(next).collect();
            assert!(matches!(passed[0], Some(Ok(_))) && passed[1..].iter().all(Option::is_none));
            all.remove(0);
        }
    }

    #[tokio::test]
    async fn the_first_bytes_of_waiting_requests_leave_enough_for_them_to_continue() {
        let requests = Budget::new(TOTAL_MIN).client_requests();
        let others = requests.calls.try_take(usize::MAX);
        let mut first_bytes = begun(16 << 20);
        first_bytes.resize(1 << 20, 0);
        let mut all: Vec<_> = (0..24).map(|_| call(CALL, &requests, first_bytes.clone())).collect();
        all.retain_mut(|body| next(body).is_none());
        drop(others);
        assert!(matches!(next(&mut all[0]), Some(Ok(_))), "{} wait", all.len());
    }

    #[tokio::test]
    async fn a_request_that_is_too_large_once_decoded_is_refused_before() {
        let requests = Budget::default().client_requests();
        let empty_messages = [0x1a, 0].repeat(1 << 20);
        let mut bytes = vec![0];
        bytes.extend((empty_messages.len() as u32).to_be_bytes());
        bytes.extend(empty_messages);
        let mut body = call("/weir.v1.Publisher/Publish", &requests, bytes);
        assert_eq!(next(&mut body), Some(Err(Code::InvalidArgument)));
    }

    #[tokio::test]
    async fn the_calls_of_a_principal_that_send_nothing_are_bounded() {
        let requests = Budget::default().client_requests();
        let open = |principal: &str| {
            let by = Some(CallerKey::Principal(principal.into()));
            let mut body = call_of(by, CALL, &requests, Vec::new());
            next(&mut body).unwrap().ok().map(|_| body)
        };
        let mut calls: Vec<_> = std::iter::from_fn(|| open("a")).take(20_000).collect();
        assert!(calls.len() == 16_384 && open("b").is_some());
        calls.pop();
        assert!(open("a").is_some());
    }

    #[tokio::test]
    async fn a_request_above_the_limit_of_its_method_is_refused_by_its_prefix() {
        for (method, mib) in [
            ("Publisher/AllocateProducerIds", 4),
            ("Subscriber/Acknowledge", 4),
            ("Metadata/Get", 4),
            ("Publisher/Publish", 34),
            ("Publisher/PublishStream", 34),
            ("Subscriber/AcknowledgeWithPublish", 34),
            ("Peer/Forward", 64),
        ] {
            let (path, requests) =
                (format!("/weir.v1.{method}"), Budget::default().client_requests());
            let refusal = |bytes| next(&mut call(&path, &requests, begun(bytes))).unwrap().err();
            let both = [mib << 20, (mib << 20) + 1].map(refusal);
            assert_eq!(both, [None, Some(Code::InvalidArgument)], "{method}");
        }
    }
}
