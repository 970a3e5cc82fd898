//! Latency of 900 readers of server-sent events, with and without 100 others that never read.
//! `READERS` changes their total.

use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;

const PAIRS: usize = 5;
const MESSAGES: usize = 30;
/// Pause between the last arrival of a message and the next publish.
const PAUSE: Duration = Duration::from_millis(10);

type Answer = Lines<BufReader<TcpStream>>;

async fn request(broker: &str, line: &str, body: &str) -> Answer {
    let mut stream = TcpStream::connect(broker).await.unwrap();
    let head = format!("{line} HTTP/1.1\r\nhost: {broker}\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    let mut answer = BufReader::new(stream).lines();
    assert_eq!(answer.next_line().await.unwrap().unwrap(), "HTTP/1.1 200 OK");
    answer
}

async fn open(broker: &str, from: &str, count: usize) -> Vec<Answer> {
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(request(broker, &format!("GET /v1/topics/t/stream?from={from}"), "").await);
    }
    all
}

/// Waits until a process has stopped writing.
async fn until_blocked(pid: impl std::fmt::Display) {
    let written = || -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap();
        text.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).unwrap()
    };
    loop {
        let before = written();
        tokio::time::sleep(Duration::from_millis(500)).await;
        if written() - before < 32 << 10 {
            return;
        }
    }
}

/// Returns the 99th percentile of the time from a publish to its arrival at a reader.
async fn p99(broker: &str, readers: &mut [Answer]) -> Duration {
    let (mut all, value) = (Vec::new(), "x".repeat(200));
    for _ in 0..MESSAGES {
        let start = Instant::now();
        let arrivals = futures::future::join_all(readers.iter_mut().map(async |reader| {
            while !reader.next_line().await.unwrap().unwrap().contains("\"offset\"") {}
            start.elapsed()
        }));
        all.extend(tokio::join!(request(broker, "POST /v1/topics/t/messages", &value), arrivals).1);
        tokio::time::sleep(PAUSE).await;
    }
    all.sort_unstable();
    all[all.len() * 99 / 100]
}

#[tokio::test]
#[ignore = "a measurement"]
async fn readers_that_never_read_do_not_delay_the_others() {
    let total: usize = std::env::var("READERS").map_or(1_000, |text| text.parse().unwrap());
    weir_broker::files::raise();
    let (cluster, _client, brokers) = crate::http::start(1, 1).await;
    let broker = &brokers[0];
    // more than the buffers of a socket hold, so that the broker cannot write to those readers
    for _ in 0..128 {
        drop(request(broker, "POST /v1/topics/t/messages", &"x".repeat(64 << 10)).await);
    }
    let resident_mib = async || {
        let page = cluster.metrics(0).await;
        let bytes = page.lines().find_map(|l| l.strip_prefix("process_resident_memory_bytes "));
        bytes.unwrap().parse::<f64>().unwrap() as u64 >> 20
    };
    println!("figure: SSE, no readers: broker {} MiB", resident_mib().await);
    let mut readers = open(broker, "latest", total - total / 10).await;
    let mut sides = [(0, Vec::new()), (total / 10, Vec::new())];
    for _ in 0..PAIRS {
        for (stalled, runs) in &mut sides {
            let _unread = open(broker, "earliest", *stalled).await;
            // filling their sockets is the work of any reader
            until_blocked(&cluster.printed["brokers"][0]["pid"]).await;
            runs.push((p99(broker, &mut readers).await, resident_mib().await));
        }
    }
    for (stalled, mut runs) in sides {
        runs.sort_unstable();
        let (count, mib) = (readers.len(), runs.iter().map(|run| run.1).max().unwrap());
        let [low, median, high] = [0, PAIRS / 2, PAIRS - 1].map(|at| runs[at].0);
        println!(
            "figure: SSE, {count} readers and {stalled} that never read: p99 {median:.1?} \
             ({low:.1?} to {high:.1?}), broker at most {mib} MiB"
        );
    }
}
