//! The cost of TLS on all ports, tokens and enforced authorization.

use crate::load::{Load, in_parallel};
use crate::native::{ACKNOWLEDGED, FAILOVER};
use crate::table::{Figures, Table, in_turns, once};
use crate::weir::{Weir, brokers, rate, topic};
use anyhow::Context as _;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use weir_harness::stats::median;
use weir_harness::{PATIENCE, Process, Signal, try_eventually};
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;
use weir_proto::v1::session_client::SessionClient;

/// Number of clients that reconnect after their brokers are killed.
const CLIENTS: usize = 10_000;
/// Number of policies whose memory is measured.
const POLICIES: usize = 10_000;
/// Leaders that are killed in each turn. One failover varies by more than security costs, because
/// it depends on the phases of the brokers' ticks and of the client's backoff.
const KILLS: usize = 5;

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    in_turns(load.rounds, &["secured", "open"], |at| turn(load, at == 0))
}

fn turn(load: &Load, is_secured: bool) -> anyhow::Result<Figures> {
    let start = |count, topics: String| {
        Weir::start(brokers(count).args(is_secured.then_some("--secure")), &topics)
    };
    let mut out = Figures::default();
    let weir = start(1, topic("load", 6, 1, "") + &topic("stream", 1, 1, ""))?;
    let (size, bytes, records) = load.sizes()[0];
    let taken = rate(weir.produce("load", bytes, records, "")?)?;
    out.put(format!("publish {size} to one broker, records/s"), taken);
    let records = load.scaled(16_384);
    weir.produce("stream", 64 << 10, records, "")?;
    weir.consume("stream", records)?; // into the page cache
    out.put("one stream serves 64 KiB, MiB/s", rate(weir.consume("stream", records)?)? / 16.0);
    drop(weir);

    let weir = start(3, topic("load", 6, 3, "") + &topic("latency", 1, 3, ""))?;
    out.put(ACKNOWLEDGED, weir.latency("latency", load.singles(), "acked")?);
    for (size, bytes, records) in load.sizes() {
        let taken = rate(weir.produce("load", bytes, records, "")?)?;
        out.put(format!("publish {size} to three brokers, records/s"), taken);
    }
    drop(weir);

    let weir = start(3, topic("failover", 1, 3, ""))?;
    let pauses = (0..KILLS).map(|_| weir.failover("failover", weir.until_whole()?, 1));
    out.put(FAILOVER, median(pauses.collect::<Result<Vec<_>, _>>()?).context("a kill")?);
    Ok(out)
}

type Token = AsciiMetadataValue;

/// Returns a function that creates a connection to the brokers in turn, and the administrator's
/// token.
fn dial(weir: &Weir) -> anyhow::Result<(impl Fn(usize) -> Channel, Token)> {
    let [ca, token] = weir.credentials().context("a secured cluster")?;
    let roots = weir_tls::config::roots(&std::fs::read_to_string(ca)?)?;
    let config = Arc::new(weir_tls::config::client(roots, None)?);
    let connector = weir_tls::dial::connector(None, move || Ok(Some(config.clone())));
    let token = format!("Bearer {}", std::fs::read_to_string(token)?.trim()).parse()?;
    let endpoint = |address| Endpoint::from_shared(format!("http://{address}"));
    let all = weir.cluster.servers.split(',').map(endpoint).collect::<Result<Vec<_>, _>>()?;
    Ok((move |at: usize| all[at % all.len()].connect_with_connector_lazy(connector.clone()), token))
}

fn with_token<T>(token: &Token, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", token.clone());
    request
}

/// Applies many policies of ten rules to three brokers.
pub(crate) fn policies() -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(3).secure(), &topic("idle", 1, 3, ""))?;
    let (channel, token) = dial(&weir)?;
    let before = Vec::from_iter(weir.processes().into_iter().map(|p| (p, p.resident_mib())));
    let begun = Instant::now();
    let rule = |rule: weir_core::machine::metadata::security::Rule| v1::AccessRule {
        subjects: rule.subjects,
        actions: rule.actions,
        topics: rule.topics,
        subscriptions: rule.subscriptions,
        transactional_id_prefixes: rule.transactional_id_prefixes,
        without_temporary_queues: rule.without_temporary_queues,
    };
    in_parallel(async {
        let client = SecurityClient::new(channel(0));
        let calls = weir_bench::grants::policies(POLICIES).into_iter().map(async |policy| {
            let rules = policy.rules().into_iter().map(rule).collect();
            let policy = v1::ApplyPolicyRequest { name: policy.name, rules, ..Default::default() };
            let request = || with_token(&token, policy.clone());
            let apply = async || client.clone().apply_policy(request()).await.map(drop);
            try_eventually(PATIENCE, apply).await
        });
        Ok(futures::stream::iter(calls).buffer_unordered(16).try_collect::<()>().await?)
    })?;
    let applied = begun.elapsed().as_secs_f64();
    let [soon, later] = [2, 18].map(|seconds| {
        std::thread::sleep(Duration::from_secs(seconds));
        before.iter().map(|(broker, mib)| broker.resident_mib() - mib).fold(0.0, f64::max)
    });
    Ok(once([
        ("time to apply them, s", applied),
        ("growth of a broker's memory 2 s later, MiB", soon),
        ("the same 20 s later", later),
    ]))
}

/// Connects many clients with one token to three brokers, and kills these.
pub(crate) fn reconnect() -> anyhow::Result<Table> {
    let settings = tempfile::NamedTempFile::new()?;
    std::fs::write(&settings, "perAddress: {sharePercent: 100}")?;
    let builder = brokers(3).secure().arg("--settings").arg(settings.path());
    let weir = Weir::start(builder, &topic("idle", 1, 3, ""))?;
    let (channel, token) = dial(&weir)?;
    let memory_mib = || weir.processes().into_iter().map(Process::resident_mib).sum::<f64>();
    in_parallel(async {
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
        weir.processes().into_iter().for_each(|broker| broker.signal(Signal::KILL));
        all_are_served().await??;
        Ok(once([
            ("time until all are served again, s", begun.elapsed().as_secs_f64()),
            ("memory of an idle connection in a broker, KiB", each_kib),
        ]))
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
