//! Passes messages of 100 bytes through one queue of a broker in this process, and prints figures.
//! Its argument is their number. `bench/clients/inproc.c` does the same with libzmq.

use anyhow::Context as _;
use bytes::Bytes;
use std::time::{Duration, Instant};
use weir_embed::Bus;

const BODY: Bytes = Bytes::from_static(&[b'x'; 100]);
const LATENCY_SAMPLES: usize = 20_000;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let count: u32 = std::env::args().nth(1).context("give a number of messages")?.parse()?;
    let begun = Instant::now();
    let bus = Bus::open("inproc:measure").await?;
    let started = begun.elapsed();
    pass_one(&bus).await?;
    println!("start and first message, ms | {}", begun.elapsed().as_secs_f64() * 1e3);
    println!("the start alone, ms | {}", started.as_secs_f64() * 1e3);
    tokio::time::sleep(Duration::from_secs(2)).await;
    println!("memory of the idle process, MiB | {}", status_mib("VmRSS:")?);
    println!("idle memory without mapped files, MiB | {}", status_mib("RssAnon:")?);
    // in tasks, because the main thread is no worker of the runtime
    tokio::spawn(latency(bus.clone())).await??;
    tokio::spawn(rate(bus.clone(), count)).await??;
    Ok(bus.close().await?)
}

fn status_mib(field: &str) -> anyhow::Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
    Ok(value.context("the resident memory is unknown")?.trim().parse::<f64>()? / 1_024.0)
}

async fn pass_one(bus: &Bus) -> Result<(), weir_embed::Error> {
    bus.send("queue", BODY).await?;
    bus.receive("queue").await.map(drop)
}

/// A second task returns each message. Half of the round trip counts.
async fn latency(bus: Bus) -> anyhow::Result<()> {
    let other = bus.clone();
    let echo = tokio::spawn(async move {
        for _ in 0..LATENCY_SAMPLES {
            other.receive("queue").await?;
            other.send("back", BODY).await?;
        }
        anyhow::Ok(())
    });
    let mut times = Vec::with_capacity(LATENCY_SAMPLES);
    for _ in 0..LATENCY_SAMPLES {
        let begun = Instant::now();
        bus.send("queue", BODY).await?;
        bus.receive("back").await?;
        times.push(begun.elapsed() / 2);
    }
    times.sort_unstable();
    println!("one message at a time, p50 µs | {}", times[LATENCY_SAMPLES / 2].as_secs_f64() * 1e6);
    echo.await?
}

async fn rate(bus: Bus, count: u32) -> anyhow::Result<()> {
    let begun = Instant::now();
    let sender = bus.clone();
    let sending = tokio::spawn(async move {
        for _ in 0..count {
            sender.send("queue", BODY).await?;
        }
        sender.flush().await
    });
    let receiving = async {
        for _ in 0..count {
            bus.receive("queue").await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(receiving, async { Ok(sending.await??) })?;
    println!("pipelined, messages/s | {}", f64::from(count) / begun.elapsed().as_secs_f64());
    Ok(())
}
