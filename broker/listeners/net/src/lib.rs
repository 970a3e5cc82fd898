//! What the listeners of all protocols share: sockets, connection limits, TLS and deadlines. A
//! protocol implements [`Listener`], and [`serve`] passes it the connections of a [`Port`].

#![warn(missing_docs)]

mod guarded;
mod guest;
mod handshakes;
mod limits;
mod port;
mod socket;
mod transport;

pub use guarded::{Guarded, Lifetime};
pub use guest::{Guest, Passed};
pub use limits::{Deadlines, Limits};
pub use port::{Accepted, Listener, Port, serve};
pub use socket::Socket;
pub use transport::{Callers, Transport};
pub use weir_tls::dial::Stream;
