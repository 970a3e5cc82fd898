//! Bodies of requests within the memory budget. A request has its memory from its first bytes until
//! it is handled, however slowly they arrive and however much more it takes once it is decoded.
//!
//! A request that finds no memory waits and holds only its first bytes. While others wait, requests
//! that did not arrive within 20 s are refused. So unfinished requests do not keep the memory from
//! others. A request is also refused if its principal holds more than its [`Share`].

use crate::request_size::RequestReader;
use crate::status;
use bytes::Bytes;
use http_body::{Body as _, Frame};
use parking_lot::{Mutex, MutexGuard};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::body::Body;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::{self, RequestMemory, Requests, Share};
use weir_proto::MESSAGE_BYTES_MAX;
use weir_security::{PrincipalKind, Session};

/// Time for a request to arrive while others wait for its memory.
const ARRIVAL_MAX: Duration = budget::STALLED_AFTER;
/// Interval of checking whether others wait for the memory of an unfinished request.
const CHECK: Duration = Duration::from_secs(1);
/// Interval of retrying to reserve memory.
const RETRY: Duration = Duration::from_millis(20);

/// Memory of a request. The body has it while the request arrives, and the call until it is
/// answered.
#[derive(Clone, Debug, Default)]
pub struct Reservation(Arc<Mutex<Reserved>>);

#[derive(Debug, Default)]
struct Reserved {
    permit: Option<OwnedSemaphorePermit>,
    /// `None` if the caller has no share of its own
    share: Option<Share>,
}

impl Reserved {
    fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, |permit| permit.num_permits() * 1024)
    }

    fn update_share(&mut self) {
        let bytes = self.bytes();
        self.share.iter_mut().for_each(|share| share.set(bytes));
    }
}

/// Returns the principal whose share limits a session. Anonymous callers cannot be distinguished,
/// so a share would only reduce their memory.
pub(crate) fn sharer(Session { principal, .. }: &Session) -> Option<Arc<str>> {
    let has_share = !principal.is_internal() && principal.kind != PrincipalKind::Anonymous;
    has_share.then(|| principal.name.clone())
}

impl Reservation {
    /// Creates an empty reservation within the share of a session's principal.
    pub fn of(session: &Session, memory: &RequestMemory) -> Self {
        let share = sharer(session).map(|name| Share::new(memory.clone(), name));
        Self(Arc::new(Mutex::new(Reserved { permit: None, share })))
    }

    fn reserved(&self) -> MutexGuard<'_, Reserved> {
        self.0.lock()
    }

    /// Reserves memory up to `bytes` in all if it is free now. Fails if the principal has used its
    /// share: a request that waited for it could block the window that the others need to end.
    pub fn grow_to(&self, bytes: usize, memory: &RequestMemory) -> Result<bool, Error> {
        let mut reserved = self.reserved();
        let held = reserved.bytes();
        if held >= bytes {
            return Ok(true);
        }
        if reserved.share.as_ref().is_some_and(|share| !share.has_room(bytes)) {
            return Err(no_share());
        }
        let Some(more) = memory.try_take(bytes - held) else { return Ok(false) };
        match &mut reserved.permit {
            Some(permit) => permit.merge(more),
            none => *none = Some(more),
        }
        reserved.update_share();
        Ok(true)
    }
}

/// The body of a call, which passes requests on once they have their memory.
pub struct RequestBody {
    body: Body,
    reader: RequestReader,
    memory: RequestMemory,
    reservation: Reservation,
    /// bytes that wait, and the memory that their request needs
    waiting: Option<(Bytes, usize)>,
    /// time until which the request must arrive
    deadline: Option<Instant>,
    arrival_max: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

fn no_memory() -> Status {
    let text = "the broker has no memory for the request, or waited too long for its end; retry";
    status::of(Error::new(ErrorKind::Overloaded, text))
}

fn no_share() -> Error {
    let text = "the caller's other requests hold its share of the broker's memory; retry";
    Error::new(ErrorKind::Overloaded, text)
}

impl RequestBody {
    /// Puts the body of a call into the budget.
    pub(crate) fn new(
        body: Body,
        reader: RequestReader,
        requests: &Requests,
        reservation: Reservation,
    ) -> Self {
        let memory = if reader.is_stream() { &requests.streams } else { &requests.calls };
        Self {
            body,
            reader,
            memory: memory.clone(),
            reservation,
            waiting: None,
            deadline: None,
            arrival_max: ARRIVAL_MAX,
            timer: None,
        }
    }

    /// Limits the requests by the share of the principal with this name.
    pub(crate) fn within_share_of(&self, principal: Arc<str>) {
        self.reservation.reserved().share = Some(Share::new(self.memory.clone(), principal));
    }

    /// Returns the memory of a stream's earlier requests. They were handled if the stream is read
    /// again.
    fn free_handled(&self) {
        let mut reserved = self.reservation.reserved();
        match (&mut reserved.permit, self.reader.unfinished_bytes()) {
            (Some(permit), Some(bytes)) => {
                budget::shrink(permit, bytes);
            }
            (permit, _) => *permit = None,
        }
        reserved.update_share();
    }

    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.reader.is_stream() {
            self.free_handled();
        } else if self.reservation.reserved().share.as_ref().is_some_and(Share::is_surplus) {
            return Poll::Ready(Some(Err(status::of(no_share()))));
        }
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        let is_unfinished = polled.is_pending() && self.reservation.reserved().permit.is_some();
        if is_unfinished && self.is_late(CHECK, cx) {
            return Poll::Ready(Some(Err(no_memory())));
        }
        polled
    }

    /// Returns true if the request did not arrive in time and others wait for memory. Otherwise the
    /// task is woken after `pause`.
    fn is_late(&mut self, pause: Duration, cx: &mut Context<'_>) -> bool {
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + self.arrival_max);
        if now >= deadline && self.memory.is_wanted() {
            return true;
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(pause)));
        timer.as_mut().reset(now + pause);
        if timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        false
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
        let has_waited = this.waiting.is_some();
        let (data, bytes) = if let Some(waiting) = this.waiting.take() {
            waiting
        } else {
            let frame = match ready!(this.poll_body(cx)) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            let data = match frame.into_data() {
                Ok(data) => data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            };
            let whole = this.reader.whole();
            let bytes = this.reader.read(&data).max(data.len());
            if this.reader.whole() > whole {
                this.deadline = None;
            }
            (data, bytes)
        };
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
        if this.reservation.grow_to(bytes, &this.memory).map_err(status::of)? {
            if has_waited {
                this.deadline = None;
            }
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if !this.reservation.grow_to(data.len(), &this.memory).map_err(status::of)?
            || this.is_late(RETRY, cx)
        {
            return Poll::Ready(Some(Err(no_memory())));
        }
        this.waiting = Some((data, bytes));
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt as _, StreamExt as _};
    use http_body_util::{BodyExt as _, StreamBody};
    use tonic::Code;
    use weir_engine::memory::budget::REQUESTS_BYTES_MAX;

    // the methods with the largest requests
    const CALL: &str = "/weir.v1.Peer/Forward";
    const STREAM: &str = "/weir.v1.Peer/Exchange";

    /// Creates a call that sends these bytes, and then nothing.
    fn call(path: &str, requests: &Requests, bytes: Vec<u8>) -> (RequestBody, Reservation) {
        let sent = futures::stream::iter([Ok::<_, Status>(Frame::data(Bytes::from(bytes)))]);
        let body = Body::new(StreamBody::new(sent.chain(futures::stream::pending())));
        let reservation = Reservation::default();
        let reader = RequestReader::new(&crate::request_size::METHODS, path);
        (RequestBody::new(body, reader, requests, reservation.clone()), reservation)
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
            let requests = Requests::default();
            let send = |principal: &str, bytes| {
                let (mut body, _) = call(path, &requests, begun(bytes));
                body.within_share_of(principal.into());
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
            let requests = Requests::default();
            let mut unfinished: Vec<_> =
                (0..25).map(|_| call(path, &requests, begun(60 << 20)).0).collect();
            let passed = unfinished.iter_mut().filter_map(next).map(Result::unwrap).count();
            assert_eq!(passed, 1, "{path}");
            let (mut smaller, _) = call(path, &requests, begun(20 << 20));
            assert!(matches!(next(&mut smaller), Some(Ok(_))), "{path}");
            unfinished.clear();
            let (mut large, _) = call(path, &requests, begun(60 << 20));
            assert!(next(&mut large).is_none(), "the smaller one has some of it");
            drop(smaller);
            assert!(matches!(next(&mut large), Some(Ok(_))), "{path}");
        }
    }

    #[tokio::test]
    async fn an_unfinished_request_ends_once_others_need_its_memory() {
        let requests = Requests::default();
        let (mut first, _) = call(CALL, &requests, begun(60 << 20));
        first.arrival_max = Duration::ZERO;
        assert!(matches!(next(&mut first), Some(Ok(_))));
        assert!(next(&mut first).is_none(), "nobody needs the memory");
        let (mut second, _) = call(CALL, &requests, begun(60 << 20));
        assert!(next(&mut second).is_none());
        assert_eq!(next(&mut first), Some(Err(Code::ResourceExhausted)));
        drop(first);
        assert!(matches!(next(&mut second), Some(Ok(_))));
    }

    #[tokio::test]
    async fn a_request_has_its_memory_until_it_is_handled() {
        let requests = Requests::default();
        let (mut stream, reservation) = call(STREAM, &requests, begun(1000));
        assert!(next(&mut stream).is_some());
        assert!(reservation.reserved().permit.is_some());
        assert!(next(&mut stream).is_none(), "the next request is awaited");
        assert!(reservation.reserved().permit.is_none());
        let (mut body, reservation) = call(CALL, &requests, begun(1000));
        assert!(next(&mut body).is_some() && next(&mut body).is_none());
        drop(body); // tonic drops it before it calls the handler
        assert!(reservation.reserved().permit.is_some());
        drop(reservation);
        assert!(requests.calls.try_take(REQUESTS_BYTES_MAX / 4 * 3).is_some());
    }

    #[tokio::test]
    async fn a_request_that_is_too_large_once_decoded_is_refused_before() {
        let requests = Requests::default();
        let empty_messages = [0x1a, 0].repeat(1 << 20);
        let mut bytes = vec![0];
        bytes.extend((empty_messages.len() as u32).to_be_bytes());
        bytes.extend(empty_messages);
        let (mut body, _) = call("/weir.v1.Publisher/Publish", &requests, bytes);
        assert_eq!(next(&mut body), Some(Err(Code::InvalidArgument)));
    }

    #[tokio::test]
    async fn the_calls_of_a_principal_that_send_nothing_are_bounded() {
        let requests = Requests::default();
        let open = |principal: &str| {
            let (mut body, _) = call(CALL, &requests, Vec::new());
            body.within_share_of(principal.into());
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
            let (path, requests) = (format!("/weir.v1.{method}"), Requests::default());
            let refusal = |bytes| next(&mut call(&path, &requests, begun(bytes)).0).unwrap().err();
            let both = [mib << 20, (mib << 20) + 1].map(refusal);
            assert_eq!(both, [None, Some(Code::InvalidArgument)], "{method}");
        }
    }
}
