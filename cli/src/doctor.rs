//! `weir doctor`: checks the connection to each broker, and then the cluster.

mod check;
mod network;

use self::check::{Check, Verdict};
use crate::context::Connection;
use crate::{Exit, Output, health};
use futures::future::join_all;
use serde_json::json;
use std::time::{Duration, UNIX_EPOCH};
use weir_admin::reports::Report as _;
use weir_admin::reports::health::ClusterHealth;
use weir_admin::survey::Survey;
use weir_admin::table::Layout;
use weir_admin::words;
use weir_client::{Client, Error};
use weir_proto::{now_ms, v1};
use weir_stderr::outln;
use weir_stderr::output::Unwritten;

/// Time within which a broker must answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// The checks so far. Text is printed at once, because a later check may wait for its time limit.
struct Checklist {
    output: Output,
    checks: Vec<Check>,
}

impl Checklist {
    fn add(&mut self, checks: impl IntoIterator<Item = Check>) -> Result<(), Unwritten> {
        for check in checks {
            if self.output != Output::Json {
                outln!("{}", check.line())?;
            }
            self.checks.push(check);
        }
        Ok(())
    }
}

pub(crate) async fn doctor(connection: Connection, output: Output) -> anyhow::Result<()> {
    let mut checklist = Checklist { output, checks: Vec::new() };
    let cluster = examine(connection, &mut checklist).await?;
    let is_ok = checklist.checks.iter().all(|check| check.verdict != Verdict::Failed)
        && cluster.as_ref().is_none_or(|cluster| cluster.healthy);

    let text = match &cluster {
        Some(cluster) => format!("\nthe cluster is {}", cluster.lines(Layout::Fixed).join("\n")),
        None => "\nthe cluster was not checked".to_owned(),
    };
    let checks = Vec::from_iter(checklist.checks.iter().map(Check::json));
    let findings = cluster.map(|cluster| cluster.findings).unwrap_or_default();
    output.done(text, json!({"ok": is_ok, "checks": checks, "findings": findings}))?;
    if is_ok { Ok(()) } else { Err(Exit(1).into()) }
}

/// Returns `None` after a failed check on which the later ones depend.
async fn examine(
    connection: Connection,
    checklist: &mut Checklist,
) -> Result<Option<ClusterHealth>, Unwritten> {
    let is_tunneled = !connection.tunnels.is_empty();
    let opened = connection.servers().and_then(|servers| Ok((servers, connection.client()?)));
    let ((servers, origin), client) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            return checklist
                .add([Verdict::Failed.of("context", format!("{error:#}"))])
                .map(|()| None);
        }
    };
    checklist.add([Verdict::Ok.of("context", format!("{servers}, from {origin}"))])?;

    let seeds = Vec::from_iter(servers.split(',').map(str::trim));
    let ways = join_all(Vec::from_iter(seeds.iter().map(|seed| network::checks(seed)))).await;
    let is_cut_off = ways.iter().all(|way| way.iter().any(|c| c.verdict == Verdict::Failed));
    checklist.add(ways.into_iter().flatten())?;
    if is_cut_off {
        return Ok(None);
    }

    let examined = match identity(&client).await {
        Ok(check) => {
            checklist.add([check])?;
            health::examine(&client).await
        }
        Err(error) => Err(error),
    };
    let (survey, cluster) = match examined {
        Ok(examined) => examined,
        Err(error) => return checklist.add([refusal(&error)]).map(|()| None),
    };

    let brokers = Vec::from_iter(weir_proto::running(&survey.metadata));
    let mut asked = Vec::new();
    for broker in &brokers {
        // The way to a seed is checked already, and a tunnel replaces that to its broker.
        let is_known = is_tunneled || seeds.contains(&broker.client_address.as_str());
        asked.push(advertised(&survey, broker, is_known));
    }
    checklist.add(join_all(asked).await.into_iter().flatten())?;

    let skews = join_all(Vec::from_iter(brokers.iter().map(|broker| skew(&client, broker)))).await;
    checklist.add(check::clocks(&Vec::from_iter(skews.into_iter().flatten())))?;
    checklist.add(check::versions(env!("CARGO_PKG_VERSION"), &survey.metadata))?;
    Ok(Some(cluster))
}

async fn identity(client: &Client) -> Result<Check, Error> {
    let cluster = client.connect(ANSWER_WITHIN).await?;
    let address = cluster.address(cluster.metadata.answered_by).unwrap_or_default();
    // The seed has accepted the credential. The check of the address reports if that is wrong.
    let asked = async {
        let mut session = v1::session_client::SessionClient::new(client.channel(&address)?);
        Ok::<_, Error>(session.who_am_i(v1::WhoAmIRequest {}).await?.into_inner())
    };
    let text = match tokio::time::timeout(ANSWER_WITHIN, asked).await {
        Ok(Ok(v1::WhoAmIResponse { principal, namespace, until_ms, .. })) => {
            let until = until_ms.map(|ms| format!(", until {}", words::time(ms)));
            format!("you are {principal} in namespace {namespace}{}", until.unwrap_or_default())
        }
        _ => "they are accepted".to_owned(),
    };
    Ok(Verdict::Ok.of("credentials", text))
}

/// Names the step at which the first call has failed. The client's errors have the remedy.
fn refusal(error: &Error) -> Check {
    let name = match error {
        Error::Setup(_) => "tls",
        Error::Refused { code: tonic::Code::InvalidArgument, .. } => "context",
        Error::Refused { .. } => "credentials",
        _ => "broker",
    };
    Verdict::Failed.of(name, error.to_string())
}

/// Checks the address that a broker advertises, and returns the steps that need attention.
async fn advertised(survey: &Survey, broker: &v1::Broker, is_known: bool) -> Vec<Check> {
    let v1::Broker { id, name, client_address: address, .. } = broker;
    let mut all = if is_known { Vec::new() } else { network::checks(address).await };
    all.retain(|check| check.verdict != Verdict::Ok);
    let (verdict, text) = match survey.silent.get(id) {
        Some(error) => (Verdict::Failed, format!("does not answer at {address}: {error}")),
        None => (Verdict::Ok, format!("answers at {address}")),
    };
    // A caller without any grant sees no names.
    let name = if name.is_empty() { "a broker" } else { name };
    all.push(verdict.of("address", format!("{name} {text}")));
    all
}

/// Returns the name of a broker and how far its clock is ahead, from the header `date`.
async fn skew<'a>(client: &Client, broker: &'a v1::Broker) -> Option<(&'a str, i64)> {
    let channel = client.channel(&broker.client_address).ok()?;
    let mut session = v1::session_client::SessionClient::new(channel);
    let asked_ms = now_ms();
    let answer = tokio::time::timeout(ANSWER_WITHIN, session.who_am_i(v1::WhoAmIRequest {})).await;
    let answer = answer.ok()?.ok()?;
    let date = httpdate::parse_http_date(answer.metadata().get("date")?.to_str().ok()?).ok()?;
    let date_ms = date.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64;
    Some((&broker.name, check::skew_ms(date_ms, asked_ms, now_ms())))
}
