//! The greeting, the mechanisms NULL and PLAIN, and the type of the peer's socket.

use crate::codec::{self, GREETING_REST_BYTES, Malformed, SIGNATURE, short};
use crate::peer::{End, Peer};
use std::sync::Arc;
use weir_engine::Broker;
use weir_engine::auth::authenticate::Credential;
use weir_engine::auth::login::Login;
use weir_engine::error::{Class, Error, ErrorKind};
use weir_engine::memory::budget::Connection;

const SOCKET_TYPE: &str = "Socket-Type";

/// The type of a peer. XPUB and XSUB count as PUB and SUB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Socket {
    Pub,
    Sub,
    Push,
    Pull,
    Req,
    Dealer,
    Rep,
}

impl Socket {
    fn parse(name: &[u8]) -> Result<Self, Error> {
        Ok(match name {
            b"PUB" | b"XPUB" => Self::Pub,
            b"SUB" | b"XSUB" => Self::Sub,
            b"PUSH" => Self::Push,
            b"PULL" => Self::Pull,
            b"REQ" => Self::Req,
            b"DEALER" => Self::Dealer,
            b"REP" => Self::Rep,
            other => {
                let other = other[..other.len().min(20)].escape_ascii();
                let text =
                    format!("{other} is not offered; use PUB, SUB, PUSH, PULL, REQ, DEALER or REP");
                return Err(Error::new(ErrorKind::Invalid, text));
            }
        })
    }

    /// The type as which the broker answers.
    fn counterpart(self) -> &'static str {
        match self {
            Self::Pub => "SUB",
            Self::Sub => "PUB",
            Self::Push => "PULL",
            Self::Pull => "PUSH",
            Self::Req | Self::Dealer => "ROUTER",
            Self::Rep => "DEALER",
        }
    }
}

/// A peer that waits for READY.
pub(crate) struct Opened {
    pub(crate) login: Arc<Login>,
    pub(crate) socket: Socket,
}

/// Leads a connection from its first byte until the peer has named its type.
pub(crate) async fn begin(
    broker: &Broker,
    peer: &mut Peer,
    on: &Connection,
) -> Result<Opened, End> {
    peer.output.push(None, |out| out.extend(SIGNATURE));
    let old = Malformed("the peer does not speak ZMTP 3; use libzmq 4 or newer");
    let [0xff] = peer.input.exactly().await? else { return Err(old.into()) };
    let [.., 0x7f, 3..=u8::MAX] = peer.input.exactly::<10>().await? else { return Err(old.into()) };
    let mut rest: [u8; GREETING_REST_BYTES] = peer.input.exactly().await?;
    peer.minor = rest[0];
    let is_plain = match rest[1..21].split(|byte| *byte == 0).next() {
        Some(b"NULL") => false,
        Some(b"PLAIN") => true,
        _ => {
            return Err(Malformed(
                "only the mechanisms NULL and PLAIN are offered, and not CURVE or GSSAPI",
            )
            .into());
        }
    };
    // its own greeting, with the peer's mechanism
    rest[21..].fill(0);
    (rest[0], rest[21]) = (1, is_plain.into());
    peer.output.push(None, |out| out.extend(rest));

    let hello = peer.expect(if is_plain { "HELLO" } else { "READY" }).await?;
    let pair =
        short(&hello).and_then(|(user, rest)| Some((str::from_utf8(user).ok()?, short(rest)?.0)));
    let (presented, credential) = match pair {
        _ if !is_plain => (&[][..], Credential::None),
        Some((user, password)) => (&hello[..], Credential::of_password(user, password)),
        None => (&hello[..], Credential::Malformed),
    };
    let login = broker.authenticator.authenticate(on, presented, credential).await?;
    let properties = if is_plain {
        peer.send_command("WELCOME", b"");
        peer.expect("INITIATE").await?
    } else {
        hello
    };
    let name = codec::property(&properties, SOCKET_TYPE)
        .ok_or(Malformed("the peer names no Socket-Type"))?;
    Ok(Opened { login, socket: Socket::parse(name)? })
}

/// Ends the handshake.
pub(crate) fn complete(peer: &mut Peer, socket: Socket) {
    let own = socket.counterpart().as_bytes();
    let size = (own.len() as u32).to_be_bytes();
    peer.send_command(
        "READY",
        &[&[SOCKET_TYPE.len() as u8], SOCKET_TYPE.as_bytes(), &size, own].concat(),
    );
    peer.input.open(None);
    match socket {
        // to everything; ZMTP 3.0 has no command for that
        Socket::Pub if peer.minor == 0 => {
            peer.output.push(None, |out| codec::write_frame(&[1], false, out))
        }
        Socket::Pub => peer.send_command("SUBSCRIBE", b""),
        _ => {}
    }
}

/// Ends the handshake with an ERROR. The text `400` stands for a failed login.
pub(crate) fn refuse(peer: &Peer, why: &Error) {
    let text = if why.kind.class() == Class::Unauthenticated { "400" } else { &why.message };
    let text = &text.as_bytes()[..text.floor_char_boundary(u8::MAX.into())];
    peer.send_command("ERROR", &[&[text.len() as u8], text].concat());
}
