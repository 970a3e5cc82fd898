//! The cost of security: the same work on an open and on a secured cluster, in pairs. The result is
//! a section of the page of benchmarks.

use crate::report::{TLS_HEADING, publish_section, spread, written};
use crate::run::resident_mib;
use crate::weir::{Weir, start, topic};
use crate::{Args, Figures, Load};
use anyhow::Context as _;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Code;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;
use weir_proto::v1::session_client::SessionClient;

/// Number of clients that reconnect after their brokers are killed.
const CLIENTS: usize = 10_000;
/// Number of policies whose memory is measured.
const POLICIES: usize = 10_000;
/// Leaders that are killed in each round. One failover varies by more than the goal, because it
/// depends on the phases of the brokers' ticks and of the client's backoff.
const KILLS: usize = 5;
/// Time after which clients or policies count as failed.
const PATIENCE: Duration = Duration::from_secs(120);
/// The parts that `--only` selects.
const PARTS: [&str; 4] = ["throughput", "failover", "clients", "policies"];

/// Largest accepted cost.
#[derive(Clone, Copy)]
enum Goal {
    /// The secured figure is at least this percentage of the open one.
    Percent(f64),
    /// The same, and it is at least the second value.
    PercentAndValue(f64, f64),
    /// The secured figure exceeds the open one by at most this much.
    Plus(f64),
}

const FAILOVER: &str = "leader killed, ms";
const FIGURES: [(&str, Goal); 6] = [
    ("one stream reads records of 64 KiB, MiB/s", Goal::PercentAndValue(45.0, 1_024.0)),
    ("one broker, 100 B, records/s", Goal::Percent(85.0)),
    ("three brokers, 100 B, records/s", Goal::Percent(75.0)),
    ("three brokers, 1 KiB, records/s", Goal::Percent(75.0)),
    ("three brokers, one in flight, p50 µs", Goal::Plus(40.0)),
    (FAILOVER, Goal::Plus(30.0)),
];

/// Measures and prints the section. Replaces it in the page unless `--only` has selected parts.
pub(crate) fn run(args: &Args, load: &Load, machine: &str) -> anyhow::Result<()> {
    let are_known = args.only.iter().all(|part| PARTS.contains(&part.as_str()));
    anyhow::ensure!(are_known, "with --tls, --only selects among: {}", PARTS.join(", "));
    let is_wanted = |part: &str| args.only.is_empty() || args.only.iter().any(|only| only == part);
    let (rounds, mut pairs) = (args.rounds, Vec::new());
    for round in (0..rounds).filter(|_| is_wanted("throughput") || is_wanted("failover")) {
        let mut pair = [Figures::default(), Figures::default()];
        // the order alternates, because the second run finds a busier disk
        for at in [round % 2, 1 - round % 2] {
            eprintln!("round {} of {rounds}, {}", round + 1, ["open", "secured"][at]);
            let flags = &["--secure".as_ref()][..at];
            if is_wanted("throughput") {
                pair[at] = throughput(&args.weir, load, flags)?;
            }
            if is_wanted("failover") {
                pair[at].put(FAILOVER, failover(&args.weir, flags)?);
            }
        }
        pairs.push(pair);
    }
    let mut section = format!(
        "Written by `TLS=1 make bench-peers` on {machine}: {rounds} pairs of an open \
         cluster and one with TLS on all ports, tokens and enforced authorization. Cells are \
         medians, with the smallest and the largest pair. Each cluster's failover is the median \
         of {KILLS} kills.\n\n{}",
        table(&pairs)?
    );
    if is_wanted("clients") {
        writeln!(section, "\n{}", reconnect(&args.weir)?)?;
    }
    if is_wanted("policies") {
        writeln!(section, "\n{}", policies(&args.weir)?)?;
    }
    publish_section(args, TLS_HEADING, &section)
}

fn throughput(program: &Path, load: &Load, flags: &[&OsStr]) -> anyhow::Result<Figures> {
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
    let mut out = Figures::default();
    for ((name, _), value) in FIGURES.iter().zip([stream, alone, small, large, latency]) {
        out.put(name, value);
    }
    Ok(out)
}

fn failover(program: &Path, flags: &[&OsStr]) -> anyhow::Result<f64> {
    let three = start(program, 3, flags, topic("failover", 1, 3, ""))?;
    let pauses = (0..KILLS).map(|_| three.failover("failover", three.until_whole()?, 1));
    Ok(spread(pauses.collect::<Result<_, _>>()?).context("a kill")?.0)
}

/// Has a row for each figure that was measured.
fn table(pairs: &[[Figures; 2]]) -> anyhow::Result<String> {
    let mut text =
        "| | open | secured | compared | goal | |\n|---|---|---|---|---|---|\n".to_owned();
    for (name, goal) in FIGURES {
        let of = |value: fn(f64, f64) -> f64| {
            let values = pairs.iter().filter_map(|[a, b]| Some(value(a.get(name)?, b.get(name)?)));
            spread(values.collect()).context("a pair")
        };
        let (Ok((open, ..)), Ok((secured, ..))) = (of(|a, _| a), of(|_, b| b)) else { continue };
        let (percent, least, most) = of(|open, secured| secured / open * 100.0)?;
        let relative = format!("{percent:.0}% ({least:.0} to {most:.0})");
        let (compared, is_reached) = match goal {
            Goal::Percent(goal) => (format!("{relative} | ≥ {goal}%"), percent >= goal),
            Goal::PercentAndValue(goal, value) => (
                format!("{relative} | ≥ {goal}% and ≥ {}", written(value)),
                percent >= goal && secured >= value,
            ),
            Goal::Plus(goal) => {
                let (median, least, most) = of(|open, secured| secured - open)?;
                (format!("{median:+.0} ({least:+.0} to {most:+.0}) | ≤ +{goal}"), median <= goal)
            }
        };
        let (open, secured) = (written(open), written(secured));
        let verdict = if is_reached { "reached" } else { "**not reached**" };
        writeln!(text, "| {name} | {open} | {secured} | {compared} | {verdict} |")?;
    }
    Ok(text)
}

type Token = AsciiMetadataValue;

/// Returns a function that creates a connection to the brokers in turn, and the administrator's
/// token.
fn dial(weir: &Weir<'_>) -> anyhow::Result<(impl Fn(usize) -> Channel, Token)> {
    let (ca, token) = weir.credentials.as_ref().context("a secured cluster")?;
    let roots = weir_tls::config::roots(&std::fs::read_to_string(ca)?)?;
    let config = Arc::new(weir_tls::config::client(roots, None)?);
    let connector = weir_tls::dial::connector(None, move || Ok(Some(config.clone())));
    let token = format!("Bearer {}", std::fs::read_to_string(token)?.trim()).parse()?;
    let endpoint = |address| Endpoint::from_shared(format!("http://{address}"));
    let all = weir.servers.split(',').map(endpoint).collect::<Result<Vec<_>, _>>()?;
    Ok((move |at: usize| all[at % all.len()].connect_with_connector_lazy(connector.clone()), token))
}

fn with_token<T>(token: &Token, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", token.clone());
    request
}

/// Applies many policies of ten rules to three brokers, and describes the time and the memory.
fn policies(program: &Path) -> anyhow::Result<String> {
    let weir = start(program, 3, &["--secure".as_ref()], topic("idle", 1, 3, ""))?;
    let (channel, token) = dial(&weir)?;
    let (before_mib, begun) = (Vec::from_iter(weir.pids().map(resident_mib)), Instant::now());
    let rule = |rule: weir_core::machine::metadata::security::Rule| v1::AccessRule {
        subjects: rule.subjects,
        actions: rule.actions,
        topics: rule.topics,
        subscriptions: rule.subscriptions,
    };
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = SecurityClient::new(channel(0));
        let calls = weir_bench::grants::policies(POLICIES).into_iter().map(async |policy| {
            let rules = policy.rules().into_iter().map(rule).collect();
            let policy = v1::ApplyPolicyRequest { name: policy.name, rules, ..Default::default() };
            loop {
                match client.clone().apply_policy(with_token(&token, policy.clone())).await {
                    Err(e) if e.code() == Code::Unavailable && begun.elapsed() < PATIENCE => {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    result => return result.map(drop),
                }
            }
        });
        futures::stream::iter(calls).buffer_unordered(16).try_collect::<()>().await
    })?;
    let applied = begun.elapsed().as_secs_f64();
    let [soon_mib, later_mib] = [2, 18].map(|seconds| {
        std::thread::sleep(Duration::from_secs(seconds));
        let grown = weir.pids().zip(&before_mib).map(|(pid, before)| resident_mib(pid) - before);
        grown.fold(0.0, f64::max)
    });
    Ok(format!(
        "{} policies of ten rules were applied in {applied:.1} s (goal: 60 s). The resident \
         memory of a broker had grown by at most {soon_mib:.0} MiB 2 s later, and by \
         {later_mib:.0} MiB 20 s later (goal: 64 MiB). Measured once.",
        written(POLICIES as f64)
    ))
}

/// Connects many clients to three brokers, kills these, and describes how soon all are back.
fn reconnect(program: &Path) -> anyhow::Result<String> {
    weir_broker::files::raise();
    let settings = tempfile::NamedTempFile::new()?;
    std::fs::write(&settings, "perAddress: {sharePercent: 100}")?;
    let flags = ["--secure".as_ref(), "--settings".as_ref(), settings.path().as_os_str()];
    let weir = start(program, 3, &flags, topic("idle", 1, 3, ""))?;
    let (channel, token) = dial(&weir)?;
    let memory_mib = || weir.pids().map(resident_mib).sum::<f64>();
    tokio::runtime::Runtime::new()?.block_on(async {
        let channels: Vec<Channel> = (0..CLIENTS).map(channel).collect();
        let all_are_served = || {
            let calls = channels.iter().map(|c| tokio::spawn(served(c.clone(), token.clone())));
            tokio::time::timeout(PATIENCE, try_join_all(calls))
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
async fn served(channel: Channel, token: Token) {
    loop {
        let request = with_token(&token, v1::WhoAmIRequest {});
        if SessionClient::new(channel.clone()).who_am_i(request).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
