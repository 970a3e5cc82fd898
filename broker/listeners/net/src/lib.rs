//! What the listeners of all protocols share: sockets, connection limits, TLS and deadlines. A
//! protocol implements [`Listener`], and [`serve`] passes it the connections of a [`Port`]. Queue
//! protocols also share the buffers [`Input`], [`Body`] and [`Output`].

#![warn(missing_docs)]

mod body;
mod conversation;
mod guarded;
mod handshakes;
mod input;
mod limits;
mod output;
mod port;
mod socket;
mod transport;

pub use body::{Body, grown_for_message};
pub use conversation::{Guest, IDLE_MAX, LINGER, OPEN_WITHIN, Passed, record_refusal};
pub use guarded::{Guarded, Lifetime};
pub use input::{FRAME_MAX, Input, LOGIN_FRAME_MAX, Unread};
pub use limits::{Deadlines, Limits};
pub use output::Output;
pub use port::{Accepted, Listener, Port, serve};
pub use socket::Socket;
pub use transport::{Callers, Transport};
pub use weir_tls::dial::Stream;
