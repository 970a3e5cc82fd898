//! Reading records that are only in SeaweedFS, through a proxy that can delay requests.

use crate::load::{Load, block_on};
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers, rate, topic};
use anyhow::{Context as _, ensure};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use weir_harness::s3::S3;
use weir_harness::try_eventually_blocking;

const DELAY: Duration = Duration::from_millis(50);
const ENDPOINT: &str = "AWS_ENDPOINT_URL";
const RECORD_BYTES: usize = 1_024;
const UPLOAD_MAX: Duration = Duration::from_secs(600);
/// Names of the topics, with their partitions.
const TOPICS: [(&str, u32); 2] = [("one", 1), ("six", 6)];

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let s3 = S3::start("127.0.0.1").with_bucket("cold");
    let (_, endpoint) =
        s3.variables().find(|(name, _)| *name == ENDPOINT).context("no endpoint")?;
    let is_delayed = Arc::new(AtomicBool::new(false));
    let proxy = start_proxy(endpoint.trim_start_matches("http://").parse()?, is_delayed.clone())?;

    let builder = brokers(1).args(["--archive=s3://cold/weir", "--archive-interval=1s"]);
    let builder = s3.variables().fold(builder, |builder, (name, value)| builder.env(name, value));
    let builder = builder.env(ENDPOINT, format!("http://{proxy}")).env("NO_PROXY", "127.0.0.1");
    let manifests =
        TOPICS.map(|(name, count)| topic(name, count, 1, ", retention: {localTime: 1s}"));
    let weir = Weir::start(builder, &manifests.concat())?;

    let records = load.scaled(1_000_000);
    for (name, _) in TOPICS {
        weir.produce(name, RECORD_BYTES, records, "")?;
    }
    until_cold(&weir)?;

    in_turns(load.rounds, &["50 ms for each request", "no delay"], |at| {
        is_delayed.store(at == 0, Ordering::Relaxed);
        let mut figures = Figures::default();
        for (name, partitions) in TOPICS {
            let row = format!("read 1 KiB, partitions: {partitions}, records/s");
            figures.put(row, rate(weir.consume(name, records)?)?);
        }
        Ok(figures)
    })
}

fn until_cold(weir: &Weir) -> anyhow::Result<()> {
    let names = TOPICS.map(|(name, _)| name.to_owned());
    try_eventually_blocking(UPLOAD_MAX, || {
        let logs = block_on(async { Ok(weir.client()?.describe(&names).await?) })?;
        let is_cold = logs.iter().all(|log| log.local_start_offset == log.high_watermark);
        ensure!(is_cold && !logs.is_empty(), "some records are still on the disk");
        Ok(())
    })
}

/// Forwards connections to `store` until the process ends. Returns its address.
fn start_proxy(store: SocketAddr, is_delayed: Arc<AtomicBool>) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;

    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let is_delayed = is_delayed.clone();
            thread::spawn(move || forward(client, store, &is_delayed));
        }
    });
    Ok(address)
}

fn forward(mut client: TcpStream, store: SocketAddr, is_delayed: &AtomicBool) -> io::Result<()> {
    let mut server = TcpStream::connect(store)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (mut from_server, mut to_client) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || pump(&mut from_server, &mut to_client, |_| {}));

    pump(&mut client, &mut server, |bytes| {
        if bytes.starts_with(b"GET ") && is_delayed.load(Ordering::Relaxed) {
            thread::sleep(DELAY);
        }
    })
}

/// Copies all bytes, and shows each part to `before` first.
fn pump(from: &mut TcpStream, to: &mut TcpStream, before: impl Fn(&[u8])) -> io::Result<()> {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        before(&buffer[..count]);
        to.write_all(&buffer[..count])?;
    }
    to.shutdown(Shutdown::Both)
}
