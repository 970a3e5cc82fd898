//! Loopback ports that no other test gets, and the pages that brokers serve on them.

use crate::wait::eventually_blocking;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Ports in a block. The last one is bound, which reserves the others.
const BLOCK: u16 = 50;
/// Blocks that one thread reserves. A measurement starts more clusters than there are blocks.
const RESERVED_MAX: usize = 16;

thread_local! {
    static RESERVED: RefCell<VecDeque<TcpListener>> = const { RefCell::new(VecDeque::new()) };
    /// The rest of the block of [`free_address`].
    static SINGLE: RefCell<Range<u16>> = const { RefCell::new(0..0) };
}

/// Returns the first of 49 free ports. No other test gets them, in any process, until the calling
/// thread has ended. They are below the ports of outgoing connections and those that `weir serve`
/// chooses, so nothing takes one while a broker is down.
pub fn free_ports() -> u16 {
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port));
    eventually_blocking("a block of ports is free", || {
        let first = 2_000 + BLOCK * fastrand::u16(..100);
        let reservation = bind(first + BLOCK - 1).ok()?;
        (first..first + BLOCK - 1).try_for_each(|port| bind(port).map(drop)).ok()?;
        RESERVED.with_borrow_mut(|reserved| {
            reserved.push_front(reservation);
            reserved.truncate(RESERVED_MAX);
        });
        Some(first)
    })
}

/// Returns a loopback address with one of the [`free_ports`].
pub fn free_address() -> SocketAddr {
    let port = SINGLE.with_borrow_mut(Iterator::next).unwrap_or_else(|| {
        let first = free_ports();
        SINGLE.set(first + 1..first + BLOCK - 1);
        first
    });
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Returns the response to a GET, including its status line.
pub async fn http_get(at: impl tokio::net::ToSocketAddrs, path: &str) -> std::io::Result<String> {
    let mut stream = tokio::net::TcpStream::connect(at).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await.map(|_| text)
}

/// [`http_get`] for code without a runtime.
pub fn http_get_blocking(at: impl std::net::ToSocketAddrs, path: &str) -> std::io::Result<String> {
    let mut stream = std::net::TcpStream::connect(at)?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text).map(|_| text)
}

/// Returns a page of the console that has printed `url`, including its status line.
pub fn console_page(url: &str, path: &str) -> String {
    let (host, token) = url.trim_start_matches("http://").split_once("/?token=").expect(url);
    let mut stream = std::net::TcpStream::connect(host).unwrap();
    let head =
        format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

/// Returns the sum of the series that begin with a text, on a page of metrics.
pub fn metric(page: &str, prefix: &str) -> f64 {
    let lines = page.lines().filter(|line| line.starts_with(prefix));
    lines.fold(0.0, |sum, line| sum + line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
}

/// Counts the established connections to a port of the loopback interface.
pub fn connections(to: SocketAddr) -> usize {
    let wanted = format!("0100007F:{:04X} 01", to.port());
    let list = std::fs::read_to_string("/proc/self/net/tcp").expect("a list of sockets");
    list.lines()
        .filter(|line| {
            line.split_whitespace().skip(2).take(2).collect::<Vec<_>>().join(" ") == wanted
        })
        .count()
}
