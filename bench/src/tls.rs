//! The cost of security: the same work on an open and on a secured cluster, in pairs. The result is
//! the last section of the page of benchmarks.

use crate::report::{TLS_HEADING, spread, written};
use crate::run::resident_mib;
use crate::weir::{Weir, start, topic};
use crate::{Args, Figures, Load};
use anyhow::Context as _;
use futures::future::try_join_all;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use weir_proto::v1;
use weir_proto::v1::session_client::SessionClient;

/// Number of clients that reconnect after their brokers are killed.
const CLIENTS: usize = 10_000;

/// Largest accepted cost.
#[derive(Clone, Copy)]
enum Goal {
    /// The secured figure is at least this percentage of the open one.
    Percent(f64),
    /// The secured figure exceeds the open one by at most this much.
    Plus(f64),
}

const FIGURES: [(&str, Goal); 6] = [
    ("one stream reads records of 64 KiB, MiB/s", Goal::Percent(45.0)),
    ("one broker, 100 B, records/s", Goal::Percent(85.0)),
    ("three brokers, 100 B, records/s", Goal::Percent(75.0)),
    ("three brokers, 1 KiB, records/s", Goal::Percent(75.0)),
    ("three brokers, one in flight, p50 µs", Goal::Plus(40.0)),
    ("leader killed, ms", Goal::Plus(30.0)),
];

/// Measures, prints the section, and replaces it in the page.
pub(crate) fn run(args: &Args, load: &Load, machine: &str) -> anyhow::Result<()> {
    let mut pairs = Vec::new();
    for round in 0..args.rounds {
        let mut pair = [Figures::default(), Figures::default()];
        // the order alternates, because the second run finds a busier disk
        for at in [round % 2, 1 - round % 2] {
            eprintln!("round {} of {}, {}", round + 1, args.rounds, ["open", "secured"][at]);
            pair[at] = figures(&args.weir, load, &["--secure".as_ref()][..at])?;
        }
        pairs.push(pair);
    }
    let (rounds, table, clients) = (args.rounds, table(&pairs)?, reconnect(&args.weir)?);
    let section = format!(
        "{TLS_HEADING}Written by `TLS=1 make bench-peers` on {machine}: {rounds} pairs of an open \
         cluster and one with TLS on all ports, tokens and enforced authorization. Cells are \
         medians, with the smallest and the largest pair.\n\n{table}\n{clients}\n"
    );
    println!("{section}");
    let Some(folder) = &args.out else { return Ok(()) };
    let path = folder.join("benchmarks.md");
    let page = std::fs::read_to_string(&path).unwrap_or_default();
    let before = page.split_once(TLS_HEADING).map_or(&*page, |(before, _)| before);
    Ok(std::fs::write(path, format!("{before}{section}"))?)
}

fn figures(program: &Path, load: &Load, flags: &[&OsStr]) -> anyhow::Result<Figures> {
    let rate = |weir: &Weir<'_>, (_, bytes, records)| {
        weir.produce("load", bytes, records, &[])?["records_per_second"].as_f64().context("a rate")
    };
    let [small, large] = load.sizes();
    let one = start(program, 1, flags, topic("load", 6, 1, "") + &topic("stream", 1, 1, ""))?;
    let alone = rate(&one, small)?;
    let records = (16_384.0 * load.scale) as u64;
    one.produce("stream", 64 << 10, records, &[])?;
    one.consume("stream", records)?; // into the page cache
    let stream = one.consume("stream", records)? / 16.0;
    drop(one);
    let three = start(program, 3, flags, topic("load", 6, 3, "") + &topic("latency", 1, 3, ""))?;
    let latency = three.latency("latency", load.singles, "acked")?.context("a latency")?;
    let (small, large) = (rate(&three, small)?, rate(&three, large)?);
    let failover = three.failover("latency", three.until_whole()?)?;
    let mut out = Figures::default();
    for ((name, _), value) in FIGURES.iter().zip([stream, alone, small, large, latency, failover]) {
        out.put(name, value);
    }
    Ok(out)
}

fn table(pairs: &[[Figures; 2]]) -> anyhow::Result<String> {
    let mut text =
        "| | open | secured | compared | goal | |\n|---|---|---|---|---|---|\n".to_owned();
    for (name, goal) in FIGURES {
        let of = |value: fn(f64, f64) -> f64| {
            let values = pairs.iter().filter_map(|[a, b]| Some(value(a.get(name)?, b.get(name)?)));
            spread(values.collect()).context("--rounds must be at least 1")
        };
        let (compared, is_reached) = match goal {
            Goal::Percent(goal) => {
                let (median, least, most) = of(|open, secured| secured / open * 100.0)?;
                (format!("{median:.0}% ({least:.0} to {most:.0}) | ≥ {goal}%"), median >= goal)
            }
            Goal::Plus(goal) => {
                let (median, least, most) = of(|open, secured| secured - open)?;
                (format!("{median:+.0} ({least:+.0} to {most:+.0}) | ≤ +{goal}"), median <= goal)
            }
        };
        let (open, secured) = (written(of(|a, _| a)?.0), written(of(|_, b| b)?.0));
        let verdict = if is_reached { "reached" } else { "**not reached**" };
        writeln!(text, "| {name} | {open} | {secured} | {compared} | {verdict} |")?;
    }
    Ok(text)
}

/// Connects many clients to three brokers, kills these, and describes how soon all are back.
fn reconnect(program: &Path) -> anyhow::Result<String> {
    weir_broker::files::raise();
    let settings = tempfile::NamedTempFile::new()?;
    std::fs::write(&settings, "perAddress: {sharePercent: 100}")?;
    let flags = ["--secure".as_ref(), "--settings".as_ref(), settings.path().as_os_str()];
    let weir = start(program, 3, &flags, topic("idle", 1, 3, ""))?;
    let (ca, token) = weir.credentials.as_ref().context("a secured cluster")?;
    let roots = weir_tls::config::roots(&std::fs::read_to_string(ca)?)?;
    let config = Arc::new(weir_tls::config::client(roots, None)?);
    let connector = weir_tls::dial::connector(None, move || Ok(Some(config.clone())));
    let token: AsciiMetadataValue =
        format!("Bearer {}", std::fs::read_to_string(token)?.trim()).parse()?;
    let endpoint = |address| Endpoint::from_shared(format!("http://{address}"));
    let endpoints = weir.servers.split(',').map(endpoint).collect::<Result<Vec<_>, _>>()?;
    let memory_mib = || weir.pids().map(resident_mib).sum::<f64>();
    tokio::runtime::Runtime::new()?.block_on(async {
        let channel = |at: usize| endpoints[at % 3].connect_with_connector_lazy(connector.clone());
        let channels: Vec<Channel> = (0..CLIENTS).map(channel).collect();
        let all_are_served = || {
            let calls = channels.iter().map(|c| tokio::spawn(served(c.clone(), token.clone())));
            tokio::time::timeout(Duration::from_secs(120), try_join_all(calls))
        };
        let before_mib = memory_mib();
        all_are_served().await??;
        let open = weir.metric("weir_connections")?;
        anyhow::ensure!(open >= CLIENTS as f64, "only {open} are connected; raise `ulimit -Hn`");
        let each_kib = (memory_mib() - before_mib) * 1_024.0 / CLIENTS as f64;
        let begun = Instant::now();
        weir.pids().try_for_each(|pid| weir.kill(pid))?;
        all_are_served().await??;
        Ok(format!(
            "{} clients, each with its own TLS connection and all with one token, were served \
             again {:.1} s after their three brokers were killed (goal: 15 s). An idle connection \
             took {each_kib:.0} KiB in a broker (goal: 48 KiB). Measured once.",
            written(CLIENTS as f64),
            begun.elapsed().as_secs_f64()
        ))
    })
}

/// Repeats an authenticated call until it succeeds, with gRPC's default first backoff.
async fn served(channel: Channel, token: AsciiMetadataValue) {
    loop {
        let mut request = tonic::Request::new(v1::WhoAmIRequest {});
        request.metadata_mut().insert("authorization", token.clone());
        if SessionClient::new(channel.clone()).who_am_i(request).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
