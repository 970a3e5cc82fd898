//! Responses of other brokers that clients do not read. Each may fill its window of HTTP/2, which
//! takes memory here and a part of the connection that all clients share. Their number is therefore
//! limited, and the caller with the most of them gives way.

use futures::{StreamExt as _, TryStreamExt as _, future};
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::CallerKey;
use weir_rpc::status;

/// Time within which a leader must end a response after the end of its requests.
const END_WITHIN: Duration = Duration::from_secs(30);

/// How far a client has read a response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// It waits for the next frame.
    Waiting,
    /// It has waited for a frame since the last check.
    CaughtUp,
    Behind,
}

struct Response {
    caller: CallerKey,
    /// `None` once the call is closed
    frames: Option<BodyStream<Body>>,
    progress: Progress,
    /// `None` if the call has a single request
    end_requests: Option<CancellationToken>,
}

impl Response {
    /// Returns true if its client has not caught up since the last check.
    fn check(&mut self) -> bool {
        match self.progress {
            Progress::Waiting => {}
            Progress::CaughtUp => self.progress = Progress::Behind,
            Progress::Behind => return self.frames.is_some(),
        }
        false
    }

    /// Ends the requests, and discards the rest of the response. Dropping it would reset the
    /// stream, and a leader that sees the reset first counts the deliveries as failed.
    fn close(&mut self) {
        if let (Some(frames), Some(end_requests)) = (self.frames.take(), &self.end_requests) {
            end_requests.cancel();
            tokio::spawn(timeout(END_WITHIN, frames.try_for_each(|_| future::ok(()))));
        }
    }
}

/// The open responses of all forwarded calls.
#[derive(Default)]
pub(crate) struct OpenResponses(Mutex<Vec<Weak<Mutex<Response>>>>);

impl OpenResponses {
    /// Returns a body that fails once its call is closed. That first cancels `end_requests`, so
    /// that the leader releases the call's leases without counting them.
    pub(crate) fn watch(
        &self,
        body: Body,
        caller: CallerKey,
        end_requests: Option<CancellationToken>,
    ) -> Body {
        let frames = Some(BodyStream::new(body));
        let response = Response { caller, frames, progress: Progress::CaughtUp, end_requests };
        let response = Arc::new(Mutex::new(response));
        self.0.lock().push(Arc::downgrade(&response));

        Body::new(StreamBody::new(futures::stream::poll_fn(move |cx| {
            let Response { frames, progress, .. } = &mut *response.lock();
            let Some(frames) = frames else {
                let text =
                    "too many responses of other brokers are not read; read faster, and retry";
                return Poll::Ready(Some(Err(status::of(Error::new(
                    ErrorKind::LeaderUnreachable,
                    text,
                )))));
            };

            let next = frames.poll_next_unpin(cx);
            if next.is_pending() {
                *progress = Progress::Waiting;
            } else if *progress == Progress::Waiting {
                *progress = Progress::CaughtUp;
            }
            next
        })))
    }

    /// Closes calls until at most `behind_max` clients are behind. Returns the number of closed ones.
    pub(crate) fn check(&self, behind_max: usize) -> usize {
        let mut behind: Vec<_> = {
            let mut all = self.0.lock();
            all.retain(|response| response.strong_count() > 0);
            all.iter().filter_map(Weak::upgrade).collect()
        };
        behind.retain(|response| response.lock().check());

        let mut counts = HashMap::<CallerKey, usize>::new();
        let number = |response: Arc<Mutex<Response>>| {
            let count = counts.entry(response.lock().caller.clone()).or_default();
            *count += 1;
            (Reverse(*count), response)
        };
        let mut numbered = Vec::from_iter(behind.into_iter().map(number));
        numbered.sort_by_key(|(number, _)| *number);

        let excess = numbered.len().saturating_sub(behind_max);
        for (_, response) in &numbered[..excess] {
            let response = &mut *response.lock();
            // A reader that has just caught up would not be woken.
            if response.progress == Progress::Behind {
                response.close();
            }
        }
        excess
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::FutureExt as _;
    use http_body_util::{BodyExt as _, Full};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    fn open(all: &OpenResponses, caller: &str) -> (Body, CancellationToken) {
        let frames = futures::stream::pending().chain(BodyStream::new(Body::empty()));
        let body = Body::new(StreamBody::new(frames));
        let end_requests = CancellationToken::new();
        let caller = CallerKey::Principal(caller.into());
        (all.watch(body, caller, Some(end_requests.clone())), end_requests)
    }

    #[tokio::test]
    async fn only_unread_responses_are_closed_and_first_those_of_the_caller_with_the_most() {
        let all = OpenResponses::default();
        let mut calls =
            ["few", "few", "many", "many", "many", "many", "many"].map(|caller| open(&all, caller));
        let mut waiting = [(); 9].map(|()| open(&all, "reader"));
        assert!(waiting.iter_mut().all(|(body, _)| body.frame().now_or_never().is_none()));
        assert_eq!(all.check(0), 0, "nobody has had the time to read");

        assert_eq!([all.check(7), all.check(4), all.check(4)], [0, 3, 0]);
        for (at, (body, end_requests)) in calls.iter_mut().enumerate() {
            let has_failed =
                body.frame().now_or_never().flatten().is_some_and(|frame| frame.is_err());
            assert_eq!((has_failed, end_requests.is_cancelled()), (at >= 4, at >= 4));
        }
        assert_eq!(all.check(0), 0, "the others are waiting now");
    }

    #[tokio::test]
    async fn a_closed_call_is_not_reset_while_its_leader_has_yet_to_see_the_end_of_the_requests() {
        let all = OpenResponses::default();
        let (leader, data) = mpsc::channel(1);
        let frames = ReceiverStream::new(data).flat_map(|data| BodyStream::new(Full::new(data)));
        let body = Body::new(StreamBody::new(frames));
        let caller = CallerKey::Principal("slow".into());
        let mut body = all.watch(body, caller, Some(CancellationToken::new()));
        assert_eq!([all.check(0), all.check(0), all.check(0)], [0, 1, 0]);

        assert!(body.frame().await.unwrap().is_err());
        drop(body);

        for _ in 0..3 {
            leader.send(Bytes::from("late")).await.expect("the response is still read");
        }
    }
}
