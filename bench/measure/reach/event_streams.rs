//! Latency of readers of server-sent events at one broker, with and without others that never read.

use crate::load::Load;
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers, topic};
use anyhow::{Context as _, ensure};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;
use weir_harness::eventually_blocking;

const MESSAGES: usize = 30;
/// Pause between the last arrival of a message and the next publish.
const PAUSE: Duration = Duration::from_millis(10);
const PUBLISH: &str = "POST /v1/topics/t/messages";

type Response = Lines<BufReader<TcpStream>>;

async fn request(broker: &str, line: &str, body: &str) -> anyhow::Result<Response> {
    let mut stream = TcpStream::connect(broker).await?;
    let head = format!("{line} HTTP/1.1\r\nhost: {broker}\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    let mut response = BufReader::new(stream).lines();
    let status = response.next_line().await?;
    ensure!(status.as_deref() == Some("HTTP/1.1 200 OK"), "{line}: {status:?}");
    Ok(response)
}

async fn open(broker: &str, from: &str, count: u64) -> anyhow::Result<Vec<Response>> {
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(request(broker, &format!("GET /v1/topics/t/stream?from={from}"), "").await?);
    }
    Ok(all)
}

/// Returns the 99th percentile of the time from a publish to its arrival at a reader.
async fn p99(broker: &str, readers: &mut [Response]) -> anyhow::Result<Duration> {
    let value = "x".repeat(200);
    let mut all = Vec::new();
    for _ in 0..MESSAGES {
        let start = Instant::now();
        let arrivals = futures::future::try_join_all(readers.iter_mut().map(async |reader| {
            while !reader.next_line().await?.context("a stream has ended")?.contains("\"offset\"") {
            }
            anyhow::Ok(start.elapsed())
        }));
        all.extend(tokio::try_join!(request(broker, PUBLISH, &value), arrivals)?.1);
        tokio::time::sleep(PAUSE).await;
    }
    all.sort_unstable();
    all.get(all.len() * 99 / 100).copied().context("SCALE is too small")
}

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(1).http(), &topic("t", 1, 1, ""))?;
    let address = &weir.cluster.addresses("http")[0];
    let broker = weir.cluster.serve();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // more than the buffers of a socket hold, so that the broker cannot write to those readers
    for _ in 0..128 {
        drop(runtime.block_on(request(address, PUBLISH, &"x".repeat(64 << 10)))?);
    }
    let mut readers = runtime.block_on(open(address, "latest", load.scaled(900)))?;
    in_turns(load.rounds, &["beside stalled readers", "alone"], |at| {
        let _stalled = runtime.block_on(open(address, "earliest", [load.scaled(100), 0][at]))?;
        // filling their sockets is the work of any reader
        eventually_blocking("the broker stops writing", || {
            let before = broker.io("wchar");
            std::thread::sleep(Duration::from_millis(500));
            broker.io("wchar") - before < 32 << 10
        });
        let mut out = Figures::default();
        out.put("p99 ms", runtime.block_on(p99(address, &mut readers))?.as_secs_f64() * 1e3);
        out.put("memory of the broker, MiB", broker.resident_mib());
        Ok(out)
    })
}
