//! Connections that are silent, too slow or too many are closed, and other clients are served.

use crate::node;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use weir_broker::Running;
use weir_broker::config::Config;
use weir_harness::{
    Addresses, Broker, PATIENCE, broker_config, eventually, eventually_is, http_get, is_ready,
};
use weir_net::Deadlines;
use weir_proto::v1;

async fn connect(to: SocketAddr, from: u8) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, from)), 0)).unwrap();
    socket.connect(to).await.unwrap()
}

/// Returns true if the other end has closed the connection.
async fn is_closed(stream: &mut TcpStream) -> bool {
    let read = tokio::time::timeout(Duration::from_millis(20), stream.read(&mut [0; 64])).await;
    matches!(read, Ok(Ok(0) | Err(_)))
}

/// Waits until at most `most` of these connections are open.
async fn still_open(streams: &mut [TcpStream], most: usize) {
    eventually("the others are closed", async || {
        let mut open = 0;
        for stream in &mut *streams {
            open += usize::from(!is_closed(stream).await);
        }
        if open <= most { Ok(()) } else { Err(open) }
    })
    .await;
}

#[tokio::test]
async fn surplus_connections_from_one_address_are_closed_and_others_are_served() {
    let data = tempfile::tempdir().unwrap();
    // none is closed because it is silent
    let deadlines = Deadlines { beginning: 10 * PATIENCE, ..Deadlines::default() };
    let config = Config { deadlines, ..broker_config(data.path(), &["--connections-max=40"]) };
    let running = node::begin(config).await.unwrap();
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(connect(running.client, 2).await);
    }
    still_open(&mut silent, 10).await; // a quarter of 40 from one address at most
    // another address is served
    let mut client = v1::metadata_client::MetadataClient::new(node::connect(running.client).await);
    assert!(client.get(v1::GetMetadataRequest::default()).await.is_ok());
    running.stop().await;
}

#[tokio::test]
async fn silent_connections_are_closed_and_others_are_served() {
    let data = tempfile::tempdir().unwrap();
    let running = node::begin(broker_config(data.path(), &["--connections-max=40"])).await.unwrap();
    let mut silent = Vec::new();
    for _ in 0..10 {
        silent.push(connect(running.client, 2).await);
    }
    let mut client = v1::metadata_client::MetadataClient::new(node::connect(running.client).await);
    assert!(client.get(v1::GetMetadataRequest::default()).await.is_ok());
    still_open(&mut silent, 0).await;
    assert!(client.get(v1::GetMetadataRequest::default()).await.is_ok());
    running.stop().await;
}

/// Opens connections that send only the beginning of a request.
async fn idle(to: SocketAddr, count: usize, word: &[u8]) -> Vec<TcpStream> {
    let mut open = Vec::new();
    for at in 0..count {
        let mut stream = connect(to, 10 + (at % 100) as u8).await;
        let _ = stream.write_all(word).await;
        open.push(stream);
    }
    open
}

/// Returns a response of the metrics port, or nothing if the connection is closed before.
pub(crate) async fn get(from: SocketAddr, path: &str) -> String {
    http_get(from, path).await.unwrap_or_default()
}

/// Opens more connections than the broker has file descriptors. The broker is a process of its own
/// with a hard limit of 1,024 and a lower soft limit.
#[tokio::test]
async fn idle_connections_do_not_exhaust_the_files_or_the_processor_time_of_a_broker() {
    let data = tempfile::tempdir().unwrap();
    let mut program = std::process::Command::new("sh");
    program.args([
        "-c",
        "ulimit -Sn 600; ulimit -Hn 1024; exec \"$@\"",
        "sh",
        env!("CARGO_BIN_EXE_weir-broker"),
    ]);
    let mut broker = Broker::start(program, data.path()).await;
    let Addresses { client, peer, admin, metrics } = broker.at;
    // several connections at a time, from several addresses, to each port
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let mut open = Vec::new();
    for (to, word) in
        [(client, &preface[..]), (peer, preface), (admin, preface), (metrics, b"GET /metrics HT")]
    {
        open.extend(idle(to, 400, word).await);
    }
    let process = broker.child.process();
    let files = || {
        let count = process.open_files();
        assert!(count < 900, "the connections are not bounded: {count} files are open");
        count
    };
    eventually("the soft limit is raised", async || files() >= 300).await;
    assert!(broker.child.runs(), "the broker has ended");
    // silent connections to the metrics port are closed, so that probes succeed
    eventually("it is ready", async || files() > 0 && is_ready(metrics).await).await;
    let counted = async || {
        get(metrics, "/metrics").await.contains("weir_rejected_total{reason=\"CONNECTIONS\"}")
    };
    eventually("refusals are counted", counted).await;
    drop(open);
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{client}")).unwrap();
    let is_served =
        async || match v1::metadata_client::MetadataClient::connect(channel.clone()).await {
            Ok(mut client) => client.get(v1::GetMetadataRequest::default()).await.is_ok(),
            Err(_) => false,
        };
    eventually("clients are served again", is_served).await;
}

/// Beginning of an HTTP/2 connection: the preface and an empty SETTINGS frame.
pub(crate) const BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Types and flags of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Encodes a frame that announces `length` bytes and contains `payload`.
fn frame(length: usize, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = (length as u32).to_be_bytes()[1..].to_vec();
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
    out
}

/// Encodes the headers of a call of `Metadata.Get`, in HPACK without its tables.
fn call(stream: u32) -> Vec<u8> {
    let mut headers = vec![0x83, 0x86]; // POST, http
    for (index, value) in [
        (&[0x04][..], "/weir.v1.Metadata/Get"),
        (&[0x01], "weir"),
        (&[0x0f, 0x10], "application/grpc"),
    ] {
        headers.extend(index);
        headers.push(value.len() as u8);
        headers.extend(value.as_bytes());
    }
    frame(headers.len(), HEADERS, END_HEADERS, stream, &headers)
}

/// A broker that has stalled finds calls and their cancellations together in its socket.
#[tokio::test]
async fn many_calls_that_are_cancelled_before_they_are_read_do_not_end_their_connection() {
    const CANCEL: [u8; 4] = [0, 0, 0, 8];
    const LAST: u32 = 1_001;
    let data = tempfile::tempdir().unwrap();
    let running = node::broker(data.path()).await;
    let mut sent = BEGINNING.to_vec();
    for stream in (1..LAST).step_by(2) {
        sent.extend(call(stream));
        sent.extend(frame(CANCEL.len(), RESET, 0, stream, &CANCEL));
    }
    sent.extend(call(LAST));
    sent.extend(frame(5, DATA, END_STREAM, LAST, &[0; 5]));
    let mut connection = connect(running.client, 1).await;
    connection.write_all(&sent).await.unwrap();
    let answered = async {
        loop {
            let mut head = [0; 9];
            connection.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
            connection.read_exact(&mut payload).await.unwrap();
            assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&payload));
            if head[3] == DATA && head[5..] == LAST.to_be_bytes() {
                return;
            }
        }
    };
    tokio::time::timeout(PATIENCE, answered).await.unwrap();
    drop(connection);
    running.stop().await;
}

/// Starts a broker with short deadlines.
async fn start_with_short_deadlines(data: &std::path::Path) -> Running {
    let ms = Duration::from_millis;
    let deadlines = Deadlines {
        beginning: ms(2_000),
        ping_after: ms(500),
        answer_within: ms(6_000),
        metrics: ms(6_000),
        ..Default::default()
    };
    node::start(Config { deadlines, ..broker_config(data, &[]) }).await
}

/// Sends `first` and then the pieces of `rest` again and again, with a pause of `apart` before
/// each. Reads everything and answers nothing. Returns when the connection is closed.
async fn trickle(to: SocketAddr, first: Vec<u8>, rest: Vec<Vec<u8>>, apart: Duration) {
    let (mut read, mut write) = connect(to, 1).await.into_split();
    let writing = async {
        let mut sent = write.write_all(&first).await;
        for piece in rest.iter().cycle() {
            tokio::time::sleep(apart).await;
            if sent.is_err() {
                break;
            }
            sent = write.write_all(piece).await;
        }
        std::future::pending::<()>().await;
    };
    let reading = async { while let Ok(1..) = read.read(&mut [0; 4096]).await {} };
    tokio::select! { () = writing => {}, () = reading => {} }
}

const PREFACE: &str = "the preface";

#[tokio::test(flavor = "multi_thread")]
async fn slow_connections_are_closed_at_every_stage_of_a_request_and_others_are_served() {
    let data = tempfile::tempdir().unwrap();
    let running = start_with_short_deadlines(data.path()).await;
    let single = |bytes: &[u8]| bytes.iter().map(|byte| vec![*byte]).collect::<Vec<_>>();
    let begun = |more: &[Vec<u8>]| [BEGINNING.to_vec(), more.concat()].concat();
    let silent = vec![Vec::new()];
    let mut cases = vec![
        (
            "an incomplete header of the first frame",
            running.client,
            BEGINNING[..30].to_vec(),
            silent.clone(),
        ),
        ("only the beginning", running.client, begun(&[]), silent),
        (
            "a frame of headers",
            running.client,
            begun(&[frame(16_000, HEADERS, END_HEADERS, 1, &[])]),
            single(&[0; 16]),
        ),
        (
            "headers in frames of a byte each",
            running.client,
            begun(&[frame(1, HEADERS, 0, 1, &[0x83])]),
            vec![frame(1, CONTINUATION, 0, 1, &[0x86])],
        ),
        (
            "a request",
            running.client,
            begun(&[call(1), frame(9_000, DATA, 0, 1, &[0])]),
            single(&[0; 16]),
        ),
        (
            "a request for metrics",
            running.metrics,
            b"GET /metrics HTTP/1.1\r\nx: ".to_vec(),
            single(b"y"),
        ),
        (
            "the body of such a request",
            running.metrics,
            b"POST / HTTP/1.1\r\ncontent-length: 999\r\n\r\n".to_vec(),
            single(b"y"),
        ),
    ];
    for to in [running.client, running.peer, running.admin] {
        cases.push((PREFACE, to, BEGINNING[..1].to_vec(), single(&BEGINNING[1..])));
    }
    let closed = cases.into_iter().map(async |(what, to, first, rest)| {
        // at this rate the preface takes longer than its deadline
        let apart =
            if what == PREFACE { Duration::from_secs(6) } else { Duration::from_millis(100) };
        let closed = tokio::time::timeout(PATIENCE, trickle(to, first, rest, apart)).await;
        assert!(closed.is_ok(), "{what} at {to} keeps a connection open");
    });
    futures::future::join_all(closed).await;
    // a connection that answers pings is kept, however long it is idle
    let mut client = v1::metadata_client::MetadataClient::new(node::connect(running.client).await);
    assert!(client.get(v1::GetMetadataRequest::default()).await.is_ok());
    // the connection that reads the metric is counted, too
    eventually("the others are gone", async || open_connections(running.metrics).await == 2).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert_eq!(open_connections(running.metrics).await, 2, "its connection is kept");
    assert!(client.get(v1::GetMetadataRequest::default()).await.is_ok());
    running.stop().await;
}

async fn open_connections(metrics: SocketAddr) -> usize {
    loop {
        let text = get(metrics, "/metrics").await; // empty after a timeout
        if let Some(line) = text.lines().find_map(|line| line.strip_prefix("weir_connections ")) {
            return line.parse().unwrap();
        }
    }
}

/// HTTP/2 cannot close such a connection, because the GOAWAY frame cannot be written either.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_whose_client_neither_reads_nor_writes_is_closed() {
    let data = tempfile::tempdir().unwrap();
    let running = start_with_short_deadlines(data.path()).await;
    node::make_topic(node::connect(running.admin).await, "t", 500).await;
    let mut before = usize::MAX;
    while before > 1 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        // includes the connection that reads the metric
        before = open_connections(running.metrics).await;
    }
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut stream = socket.connect(running.client).await.unwrap();
    // the windows have the maximum size, so that only the socket can block answers
    let mut all = BEGINNING[..24].to_vec();
    all.extend(frame(6, 4, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff]));
    all.extend(frame(4, WINDOW_UPDATE, 0, 0, &0x7fff_0000_u32.to_be_bytes()));
    for at in 0..1_000 {
        all.extend(call(2 * at + 1));
        all.extend(frame(5, DATA, END_STREAM, 2 * at + 1, &[0; 5]));
    }
    stream.write_all(&all).await.unwrap();
    eventually("it is counted", async || open_connections(running.metrics).await > 1).await;
    eventually_is("it is closed", 1, async || open_connections(running.metrics).await).await;
    // the answers sent to it exceeded the buffers of the system
    let mut bytes = 0;
    while let Ok(Ok(more @ 1..)) =
        tokio::time::timeout(Duration::from_secs(10), stream.read(&mut [0; 65_536])).await
    {
        bytes += more;
    }
    assert!(
        bytes < 12_000_000,
        "the connection was not closed before all answers were sent: {bytes}"
    );
    running.stop().await;
}
