//! The life of a connection: its deadlines, the causes of its end, and what it leaves behind.

use crate::client::QueueClient;
use crate::consumer::Leaving;
use crate::input::Unread;
use crate::output::Output;
use std::convert::Infallible;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Connection;
use weir_engine::runtime::disconnect_log::log_disconnect;

/// Time within which a connection must be open.
pub const OPEN_WITHIN: Duration = Duration::from_secs(10);
/// Time for a client to read the last frames, which a reset could overtake.
const LINGER: Duration = Duration::from_secs(2);
/// Time after which a silent connection is closed, unless it is open. An open one counts as a call.
pub const IDLE_MAX: Duration = Duration::from_secs(60);

/// A protocol's form of an error that ends a connection.
pub trait ConnectionError: From<Error> + Clone + Send + Sync {
    /// The label under which it is counted.
    fn reason(&self) -> &'static str;

    /// Its description in the log.
    fn log_line(&self) -> String;

    /// Converts the error that reports the loss of a temporary queue.
    fn of_lost_queue(error: Error) -> Self {
        error.into()
    }

    /// Returns true if the only cause is that the broker stops.
    fn is_stop(&self) -> bool {
        self.reason() == ErrorKind::Stopping.reason()
    }
}

/// The reason why a connection is no longer read.
pub enum End<E> {
    /// The client closes it in good order.
    Asked,
    /// The client cannot be told anything.
    Lost,
    /// As `Lost`, because the client has missed its heartbeats.
    Silent,
    /// The broker closes it.
    Refused(E),
}

impl<E: From<Error>> From<Error> for End<E> {
    fn from(error: Error) -> Self {
        Self::Refused(error.into())
    }
}

impl<E: From<Error>> From<Unread> for End<E> {
    fn from(why: Unread) -> Self {
        let slow = "a message arrives too slowly, and others need its memory";
        match why {
            Unread::Lost => Self::Lost,
            Unread::Silent => Self::Silent,
            Unread::Slow => Error::new(ErrorKind::Overloaded, slow).into(),
        }
    }
}

/// What a protocol supplies to [`serve`] for one connection.
pub trait Conversation: Send {
    /// See [`End::Refused`].
    type Error: ConnectionError;
    /// The state of the connection after its handshake.
    type Session: Send;

    /// Whether the protocol has a frame with which a client closes its connection.
    const HAS_CLOSE_FRAME: bool = true;

    /// Performs the handshake.
    fn open(&mut self) -> impl Future<Output = Result<Self::Session, End<Self::Error>>> + Send;

    /// The end of a handshake that takes too long.
    fn timed_out() -> End<Self::Error> {
        End::Lost
    }

    /// The part of a session that all protocols share.
    fn client(session: &Self::Session) -> &QueueClient;

    /// Handles frames. The call is cancelled if the connection ends for another reason.
    fn read(
        &mut self,
        session: &mut Self::Session,
    ) -> impl Future<Output = Result<Infallible, End<Self::Error>>> + Send;

    /// Completes the publishes and settlements, and closes the consumers.
    fn close(session: Self::Session, how: Leaving) -> impl Future<Output = QueueClient> + Send;

    /// Sends the last frames, and waits until the client has closed its socket.
    fn finish(self, end: End<Self::Error>) -> impl Future<Output = ()> + Send;
}

/// Serves a connection until it ends. The caller writes `output` meanwhile.
pub async fn serve<C: Conversation>(
    mut conversation: C,
    output: &Output<C::Error>,
    broker: &Broker,
    connection: &Connection,
    stop: &CancellationToken,
) {
    let opening = Box::pin(timeout(OPEN_WITHIN, conversation.open()));
    let opened = stop.run_until_cancelled(opening).await;
    let end = match opened {
        Some(Ok(Ok(session))) => {
            let _call = connection.calls.begin();
            Box::pin(run(&mut conversation, session, output, connection, stop)).await
        }
        Some(Ok(Err(end))) => end,
        Some(Err(_)) => {
            connection.disconnect.notice("the client did not complete its handshake in time");
            C::timed_out()
        }
        None => End::Lost,
    };

    if let End::Refused(why) = &end
        && !why.is_stop()
    {
        broker.metrics().rejected.with_label_values(&[why.reason()]).inc();
        connection.disconnect.fault_of_kind(why.reason(), why.log_line());
    }

    // The line must not wait for a client that keeps its socket open.
    if connection.disconnect.is_fault() {
        log_disconnect(connection, &broker.metrics().log_limiter);
    }
    let _ = timeout(LINGER, conversation.finish(end)).await;
}

/// Handles frames until the end, and then completes what they have begun.
async fn run<C: Conversation>(
    conversation: &mut C,
    mut session: C::Session,
    output: &Output<C::Error>,
    connection: &Connection,
    stop: &CancellationToken,
) -> End<C::Error> {
    let logged_out = C::client(&session).logged_out();
    let lost_queue = C::client(&session).ownership.lost();
    let end: End<C::Error> = tokio::select! {
        biased;
        () = stop.cancelled() => Error::stopping().into(),
        why = logged_out => why.into(),
        why = output.fault() => End::Refused(why),
        why = lost_queue => End::Refused(C::Error::of_lost_queue(why)),
        Err(end) = conversation.read(&mut session) => end,
    };

    let disconnect = &connection.disconnect;
    match &end {
        End::Silent => disconnect.fault("the client missed its heartbeats"),
        End::Lost if output.is_stalled() => {
            disconnect.fault("the client does not read its responses")
        }
        End::Lost if C::HAS_CLOSE_FRAME => {
            disconnect.notice("the client left without a close frame")
        }
        _ => {}
    }

    let how = match &end {
        End::Asked => Leaving::Asked,
        End::Refused(why) if why.is_stop() => Leaving::Stopping,
        End::Refused(why) if why.reason() == ErrorKind::NotReady.reason() => Leaving::Stopping,
        _ => Leaving::Lost,
    };
    C::close(session, how).await.close().await;

    // A publish that has failed meanwhile must not look like an orderly end.
    match (end, output.check()) {
        (End::Asked | End::Lost | End::Silent, Err(why)) => End::Refused(why),
        (End::Refused(stop), Err(why)) if stop.is_stop() => End::Refused(why),
        (end, _) => end,
    }
}

/// Counts a refusal that leaves the connection open, and logs it unless there are many.
pub fn record_refusal(broker: &Broker, on: &Connection, reason: &'static str, what: impl Display) {
    broker.metrics().rejected.with_label_values(&[reason]).inc();
    if broker.metrics().log_limiter.admit_burst("refusal", Some(reason), &on.log_subject()) {
        let _span = on.span().entered();
        tracing::warn!("{}", what.to_string().escape_debug());
    }
}
