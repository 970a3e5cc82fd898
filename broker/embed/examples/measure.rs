//! Measures the start of an embedded broker, the memory of its idle process, and the rate and the
//! latency of messages of 100 bytes through one queue. It sends for the seconds of its argument, by
//! default 3. The memory is read from Linux's `/proc`.

use bytes::Bytes;
use std::error::Error;
use std::time::{Duration, Instant};
use weir_embed::Bus;

const BODY: Bytes = Bytes::from_static(&[b'x'; 100]);
/// Messages between two readings of the clock.
const BURST: usize = 1_000;
const LATENCY_SAMPLES: usize = 2_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let seconds = std::env::args().nth(1).map_or(Ok(3), |text| text.parse())?;
    print_memory("before the start");
    let begun = Instant::now();
    let bus = Bus::open("inproc:measure").await?;
    println!("start: {:.1?}", begun.elapsed());
    bus.send("queue", BODY).await?;
    bus.receive("queue").await?;
    println!("start and first message: {:.1?}", begun.elapsed());
    tokio::time::sleep(Duration::from_secs(2)).await;
    print_memory("when idle, with one queue");
    // in tasks, because the main thread is no worker of the runtime
    tokio::spawn(latency(bus.clone())).await??;
    tokio::spawn(rate(bus.clone(), Duration::from_secs(seconds))).await??;
    print_memory("after the load");
    Ok(bus.close().await?)
}

fn print_memory(when: &str) {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("unknown");
    let [resident, anonymous] = ["VmRSS:", "RssAnon:"].map(|name| field(name).trim());
    println!("memory {when}: {resident} resident, {anonymous} of it anonymous");
}

async fn latency(bus: Bus) -> Result<(), weir_embed::Error> {
    let mut times = Vec::with_capacity(LATENCY_SAMPLES);
    for _ in 0..LATENCY_SAMPLES {
        let begun = Instant::now();
        bus.send("queue", BODY).await?;
        bus.receive("queue").await?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| times[LATENCY_SAMPLES * percent / 100]);
    println!("one message at a time: p50 {p50:.1?}, p99 {p99:.1?}");
    Ok(())
}

async fn rate(bus: Bus, duration: Duration) -> Result<(), weir_embed::Error> {
    let begun = Instant::now();
    let sender = bus.clone();
    let sending = tokio::spawn(async move {
        while begun.elapsed() < duration {
            for _ in 0..BURST {
                sender.send("queue", BODY).await?;
            }
        }
        sender.send("queue", Bytes::new()).await?; // the end
        sender.flush().await
    });
    let receiving = async {
        let mut count = 0_u32;
        while !bus.receive("queue").await?.body().is_empty() {
            count += 1;
        }
        Ok(count)
    };
    let sent = async { sending.await.expect("the sender does not panic") };
    let (count, ()) = tokio::try_join!(receiving, sent)?;
    let rate = f64::from(count) / begun.elapsed().as_secs_f64();
    println!("pipelined: {rate:.0} messages a second, {count} in all");
    Ok(())
}
