//! Listening TCP sockets of brokers and of the operator, for IPv4, IPv6 or both.

use socket2::SockRef;
use std::io::Result;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpListener, TcpSocket};

/// Connections that the system holds until they are accepted. A further one retries after 1 s.
pub const BACKLOG: u32 = 4_096;

/// Listens at an address. `[::]` accepts IPv4, too, and stands for `0.0.0.0` on a system without
/// IPv6.
pub fn tcp(address: SocketAddr) -> Result<TcpListener> {
    tcp_with(address, TcpSocket::new_v6)
}

/// Replaces `0.0.0.0` by `[::]`, and keeps any other address.
pub fn dual_stack(address: SocketAddr) -> SocketAddr {
    if address.ip() == Ipv4Addr::UNSPECIFIED {
        return (Ipv6Addr::UNSPECIFIED, address.port()).into();
    }
    address
}

fn tcp_with(address: SocketAddr, new_v6: fn() -> Result<TcpSocket>) -> Result<TcpListener> {
    if address.is_ipv4() {
        return listen(TcpSocket::new_v4()?, address);
    }
    if !address.ip().is_unspecified() {
        return listen(new_v6()?, address);
    }
    // Only a kernel without IPv6, or a sandbox, refuses the socket. If IPv6 is merely switched off
    // for the interfaces, `[::]` can be bound.
    let Ok(socket) = new_v6() else {
        return listen(TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, address.port()).into());
    };
    // the default depends on the setting net.ipv6.bindv6only
    SockRef::from(&socket).set_only_v6(false)?;
    listen(socket, address)
}

fn listen(socket: TcpSocket, address: SocketAddr) -> Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::ErrorKind;
    use std::net::IpAddr;
    use tokio::net::TcpStream;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    async fn accepts(listener: &TcpListener, at: impl Into<IpAddr>) -> bool {
        let port = listener.local_addr().unwrap().port();
        TcpStream::connect((at.into(), port)).await.is_ok() && listener.accept().await.is_ok()
    }

    #[tokio::test]
    async fn the_unspecified_address_of_ipv6_accepts_both_families_whatever_the_default_is() {
        let only_v6 = || {
            let socket = TcpSocket::new_v6()?;
            SockRef::from(&socket).set_only_v6(true)?;
            Ok(socket)
        };
        let listener = tcp_with(address("[::]:0"), only_v6).unwrap();
        assert!(accepts(&listener, Ipv4Addr::LOCALHOST).await);
        assert!(accepts(&listener, Ipv6Addr::LOCALHOST).await);
        let taken = tcp(listener.local_addr().unwrap()).unwrap_err();
        assert_eq!(taken.kind(), ErrorKind::AddrInUse);
    }

    #[tokio::test]
    async fn without_ipv6_only_the_unspecified_address_falls_back_to_ipv4() {
        let unsupported = || Err(ErrorKind::Unsupported.into());
        let listener = tcp_with(address("[::]:0"), unsupported).unwrap();
        assert_eq!(listener.local_addr().unwrap().ip(), Ipv4Addr::UNSPECIFIED);
        assert!(accepts(&listener, Ipv4Addr::LOCALHOST).await);
        assert!(tcp_with(address("[::1]:0"), unsupported).is_err());
    }

    #[test]
    fn dual_stack_widens_only_the_unspecified_address() {
        assert_eq!(dual_stack(address("0.0.0.0:7420")), address("[::]:7420"));
        for kept in ["127.0.0.1:7420", "[::1]:7420", "[::]:7420"].map(address) {
            assert_eq!(dual_stack(kept), kept);
        }
    }
}
