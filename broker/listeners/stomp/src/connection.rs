//! A connection: its login, the reading of its frames, and its end.

use crate::codec::{Decoder, HEAD_BYTES_MAX, Head, Piece, Version};
use crate::session::{Names, Session};
use crate::websocket;
use crate::wire::{Refusal, Wire};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use weir_engine::auth::authenticate::Credential;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Connection;
use weir_gateway::Gateway;
use weir_net::Passed;
use weir_queues::address::namespace_of;
use weir_queues::{
    Body, LINGER, LOGIN_FRAME_MAX, Leaving, OPEN_WITHIN, QueueClient, TransactionIds, Unread,
    publisher_name, record_refusal,
};

/// Shortest interval of heart-beats, ms.
const HEARTBEAT_MS_MIN: u64 = 1_000;

/// What all connections share.
pub(crate) struct Shared {
    pub(crate) gateway: Gateway,
    pub(crate) transaction_ids: Arc<TransactionIds>,
}

#[derive(Clone, Copy)]
pub(crate) enum Transport {
    Tcp,
    WebSocket { ping_after: Duration },
}

/// The reason why a connection is no longer read.
enum End {
    /// By DISCONNECT, with its receipt.
    Asked(Option<String>),
    Lost,
    Refused(Refusal),
}

impl<E: Into<Refusal>> From<E> for End {
    fn from(why: E) -> Self {
        Self::Refused(why.into())
    }
}

struct Frames {
    input: weir_queues::Input<Box<dyn AsyncRead + Send + Unpin>>,
    decoder: Decoder,
}

impl Frames {
    async fn fill(&mut self, body: &Body) -> Result<(), End> {
        self.input.fill(body.holds_memory_since()).await.map_err(|why| match why {
            Unread::Lost => End::Lost,
            Unread::Slow => Refusal::new("resource_error", Unread::SLOW).into(),
        })
    }
}

/// Serves a connection until it ends.
pub(crate) async fn serve(server: &Shared, passed: Passed, transport: Transport) {
    let Passed { stream, beginning, connection, stop } = passed;
    let (from, to) = tokio::io::split(stream);
    let wire = &Arc::new(Wire::new(matches!(transport, Transport::WebSocket { .. })));
    let talk = |from| {
        let pool = server.gateway.broker().budget().client_streams.clone();
        let input = weir_queues::Input::new(from, pool, beginning);
        let frames = Frames { input, decoder: Decoder::new(LOGIN_FRAME_MAX as usize) };
        Box::pin(talk(server, frames, (wire, transport), &connection, &stop))
    };
    let talking = async {
        if let Transport::Tcp = transport {
            return talk(Box::new(from) as Box<dyn AsyncRead + Send + Unpin>).await;
        }
        let (payloads, unwrapped) = tokio::io::duplex(websocket::BUFFER_BYTES);
        let answer = |pong| {
            wire.output.append(None, pong);
            wire.output.room_for_answers()
        };
        let unwrapping = async {
            websocket::unwrap(from, payloads, answer).await;
            std::future::pending().await
        };
        tokio::select! {
            () = talk(Box::new(unwrapped)) => {}
            () = unwrapping => {}
        }
    };
    wire.output.write_during(to, talking).await;
}

async fn talk(
    server: &Shared,
    mut frames: Frames,
    (wire, transport): (&Arc<Wire>, Transport),
    connection: &Arc<Connection>,
    stop: &CancellationToken,
) {
    let opening = timeout(OPEN_WITHIN, open(server, &mut frames, (wire, transport), connection));
    let end = match stop.run_until_cancelled(opening).await {
        Some(Ok(Ok((client, names)))) => {
            let _call = connection.calls.begin();
            run(Session::new(client, names, wire.clone()), &mut frames, wire, stop).await
        }
        Some(Ok(Err(end))) => end,
        Some(Err(_)) | None => End::Lost,
    };
    match &end {
        End::Asked(receipt) => {
            receipt.iter().for_each(|id| wire.send_receipt(id));
            wire.end(None);
        }
        End::Lost => wire.end(None),
        End::Refused(why) => {
            if why.reason != ErrorKind::Stopping.reason() {
                let text = format!("closing a STOMP connection: {}: {}", why.summary, why.detail);
                record_refusal(server.gateway.broker(), connection, why.reason, text);
            }
            wire.end(Some(why));
        }
    }
    let _ =
        timeout(LINGER, futures::future::join(wire.output.finish(), frames.input.discard())).await;
}

/// Leads a connection from its first byte to CONNECTED.
async fn open(
    server: &Shared,
    frames: &mut Frames,
    (wire, transport): (&Wire, Transport),
    connection: &Arc<Connection>,
) -> Result<(QueueClient, Names), End> {
    let mut head = Head::default();
    loop {
        match frames.input.take(|bytes| frames.decoder.decode(bytes))? {
            None => frames.fill(&Body::default()).await?,
            Some(Piece::Head(first)) if matches!(&*first.command, "CONNECT" | "STOMP") => {
                head = first
            }
            Some(Piece::Head(_)) => {
                return Err(Refusal::new("Illegal command", "send CONNECT first").into());
            }
            Some(Piece::Body(_, true)) => break,
            Some(Piece::Body(..) | Piece::Heartbeat) => {}
        }
    }
    let accepted = head.get("accept-version").unwrap_or("1.0");
    let is_accepted =
        |(_, name): &(Version, &str)| accepted.split(',').any(|one| one.trim() == *name);
    let (version, name) = Version::ALL.into_iter().find(is_accepted).ok_or_else(|| {
        Refusal::new("Version mismatch", "the supported versions are 1.0, 1.1 and 1.2")
    })?;
    let interval = |text: &str| {
        Some(text.trim().parse::<u32>().ok()?.into())
            .map(|ms| if ms == 0 { 0 } else { HEARTBEAT_MS_MIN.max(ms) })
    };
    let beats =
        head.get("heart-beat").filter(|_| version > Version::V10).unwrap_or("0,0").split_once(',');
    let (receive_ms, send_ms) =
        beats.and_then(|(sends, wants)| interval(sends).zip(interval(wants))).ok_or_else(|| {
            Refusal::new("Bad CONNECT", "heart-beat must be two numbers of ms, such as 10000,10000")
        })?;

    let (user, password) = (head.get("login"), head.get("passcode").unwrap_or_default());
    let presented = format!("\0{}\0{password}", user.unwrap_or_default());
    let credential = match user {
        None if password.is_empty() => Credential::None,
        user => Credential::of_password(user.unwrap_or_default(), password.as_bytes()),
    };
    let Shared { gateway, transaction_ids } = server;
    let login = gateway
        .broker()
        .authenticator
        .authenticate(connection, presented.as_bytes(), credential)
        .await?;
    let names = Names {
        user: publisher_name(&login, credential, user),
        client_id: head.get("client-id").unwrap_or_default().to_owned(),
    };
    let namespace = head.get("host").and_then(namespace_of);
    let client = QueueClient::open(gateway, transaction_ids, connection, login, namespace)?;

    let beats = format!("{send_ms},{receive_ms}");
    let product = concat!("Weir/", env!("CARGO_PKG_VERSION"));
    let session = weir_engine::queues::generated_name()
        .replace(weir_engine::queues::GENERATED_PREFIX, "session-");
    wire.send(
        "CONNECTED",
        &[("server", product), ("session", &session), ("heart-beat", &beats), ("version", name)],
        None,
    );
    let _ = wire.version.set(version);
    (frames.decoder.version, frames.decoder.head_bytes_max) = (version, HEAD_BYTES_MAX);
    frames.input.open((receive_ms > 0).then(|| Duration::from_millis(receive_ms)));
    match (transport, Duration::from_millis(send_ms)) {
        (Transport::Tcp, Duration::ZERO) => {}
        (Transport::Tcp, interval) => wire.output.set_heartbeat(interval, b"\n"),
        (Transport::WebSocket { ping_after }, Duration::ZERO) => {
            wire.output.set_heartbeat(ping_after, websocket::PING)
        }
        (Transport::WebSocket { ping_after }, interval) => {
            wire.output.set_heartbeat(interval.min(ping_after), websocket::PING_AND_HEARTBEAT);
        }
    }
    Ok((client, names))
}

/// Handles frames until the end, and then completes what they have begun.
async fn run(
    mut session: Session,
    frames: &mut Frames,
    wire: &Wire,
    stop: &CancellationToken,
) -> End {
    let (logged_out, lost) = (session.client.logged_out(), session.client.ownership.lost());
    let (end, how) = tokio::select! {
        biased;
        () = stop.cancelled() => (Error::stopping().into(), Leaving::Stopping),
        why = logged_out => (why.into(), Leaving::Lost),
        why = wire.output.fault() => (why.into(), Leaving::Lost),
        why = lost => (why.into(), Leaving::Lost),
        Err(end) = read(&mut session, frames, wire) => {
            let how = if matches!(end, End::Asked(_)) { Leaving::Asked } else { Leaving::Lost };
            (end, how)
        }
    };
    session.close(how).await;
    match (end, wire.output.check()) {
        (End::Asked(_) | End::Lost, Err(why)) => why.into(),
        (end, _) => end,
    }
}

async fn read(session: &mut Session, frames: &mut Frames, wire: &Wire) -> Result<Infallible, End> {
    let (mut head, mut body) = (Head::default(), Body::only());
    loop {
        while let Some(piece) = frames.input.take(|bytes| frames.decoder.decode(bytes))? {
            let (part, is_last) = match piece {
                Piece::Heartbeat => continue,
                Piece::Head(next) => {
                    head = next;
                    continue;
                }
                Piece::Body(part, is_last) => (part, is_last),
            };
            let receipt = |head: &Head| head.get("receipt").map(str::to_owned);
            let mut handled = body
                .extend(part, session.client.broker(), &session.client.session)
                .await
                .map_err(Refusal::from);
            if is_last && handled.is_ok() {
                if head.command == "DISCONNECT" {
                    return Err(End::Asked(receipt(&head)));
                }
                handled = session.handle(&head, body.take()).await;
                body = Body::only();
            }
            handled.map_err(|why| Refusal {
                receipt: why.receipt.clone().or_else(|| receipt(&head)),
                ..why
            })?;
        }
        if !wire.output.room_for_answers().await {
            return Err(End::Lost);
        }
        frames.fill(&body).await?;
        session.client.is_caught_up = false;
    }
}
