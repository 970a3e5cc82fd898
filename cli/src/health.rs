//! `weir cluster health`, and the findings as `doctor` and `top` print them.

use crate::{Exit, Output, args, counted};
use serde_json::json;
use std::time::{Duration, Instant};
use weir_admin::findings::{Finding, Severity, Subject, findings};
use weir_admin::rates::Rates;
use weir_admin::survey::Survey;
use weir_client::{Client, Error};

/// Time over which the rates of a subscription that lags are measured.
const MEASURED_FOR: Duration = Duration::from_secs(2);
/// Pause between the surveys of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of findings that are printed as text.
const PRINTED_MAX: usize = 20;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir cluster health
  weir cluster health --wait 5m
The exit code is 0 if all brokers answer, all partitions have their leader and their replicas, and no
restore is unfinished; otherwise it is 1. Subscriptions that lag are listed, but do not change it.")]
pub(crate) struct Health {
    /// Wait at most this long for the cluster to become healthy.
    #[arg(long, value_parser = args::lifetime)]
    wait: Option<Duration>,
}

/// Returns true if nothing is wrong with brokers and partitions.
pub(crate) fn is_healthy(found: &[Finding]) -> bool {
    found.iter().all(|finding| {
        finding.severity == Severity::Note || matches!(finding.subject, Subject::Subscription(_))
    })
}

pub(crate) async fn examine(client: &Client) -> Result<(Survey, Vec<Finding>), Error> {
    let (survey, mut found) = survey(client).await?;
    if !survey.assignments().any(|partition| survey.is_leaderless(partition)) {
        found.extend(weir_admin::half_messages::parked(client).await);
    }
    Ok((survey, found))
}

/// Surveys the cluster; twice, if the cause of a lag depends on rates.
async fn survey(client: &Client) -> Result<(Survey, Vec<Finding>), Error> {
    let first = Survey::take(client).await?;
    let found = findings(&first, None);
    if !found.iter().any(|finding| ["Behind", "RateLimited"].contains(&finding.reason)) {
        return Ok((first, found));
    }
    tokio::time::sleep(MEASURED_FOR).await;
    let second = Survey::take(client).await?;
    let found = findings(&second, Some(&Rates::between(&first, &second)));
    Ok((second, found))
}

pub(crate) fn headline(finding: &Finding) -> String {
    format!("{:<9}{}: {}", finding.severity.as_str(), finding.subject, finding.cause)
}

/// Returns the first findings, each with its remedy.
pub(crate) fn lines(found: &[Finding]) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in found.iter().take(PRINTED_MAX) {
        lines.push(headline(finding));
        lines.push(format!("{:<9}remedy: {}", "", finding.remedy));
    }
    if found.len() > PRINTED_MAX {
        lines.push(format!("and {} more, which -o json lists", found.len() - PRINTED_MAX));
    }
    lines
}

/// Returns a line such as `healthy: 3 of 3 brokers answer, 2 topics, 1 subscription`.
pub(crate) fn summary(survey: &Survey, found: &[Finding]) -> String {
    let metadata = &survey.metadata;
    let running = || weir_proto::running(metadata);
    format!(
        "{}: {} of {} brokers answer, {}, {}",
        if is_healthy(found) { "healthy" } else { "unhealthy" },
        running().filter(|broker| survey.answers(broker.id)).count(),
        running().count(),
        counted(metadata.topics.iter().filter(|t| !t.internal).count() as u64, "topic"),
        counted(
            metadata.subscriptions.iter().filter(|s| !s.internal).count() as u64,
            "subscription"
        )
    )
}

/// Examines the cluster until it is healthy, or the time is over. No broker needs to run at first.
async fn wait_for(client: &Client, within: Duration) -> Result<(Survey, Vec<Finding>), Error> {
    let begun = Instant::now();
    let progress = indicatif::ProgressBar::new_spinner();
    loop {
        let examined = examine(client).await;
        let fault = match &examined {
            Ok((_, found)) if !is_healthy(found) => Some(headline(&found[0])),
            Err(Error::Deadline { .. }) => Some("no broker answers".to_owned()),
            _ => None,
        };
        let Some(fault) = fault.filter(|_| begun.elapsed() < within) else {
            progress.finish_and_clear();
            return examined;
        };
        progress.set_message(weir_stderr::output::escaped(fault));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(crate) async fn health(client: &Client, health: Health, output: Output) -> anyhow::Result<()> {
    let examined = wait_for(client, health.wait.unwrap_or_default()).await;
    let (survey, found) = examined.map_err(|error| match error {
        Error::Deadline { .. } => {
            anyhow::Error::from(error).context("no broker was reached; `weir doctor` says why")
        }
        _ => error.into(),
    })?;
    let text = [vec![summary(&survey, &found)], lines(&found)].concat().join("\n");
    let all = Vec::from_iter(found.iter().map(Finding::json));
    output.done(text, json!({"healthy": is_healthy(&found), "findings": all}))?;
    if is_healthy(&found) { Ok(()) } else { Err(Exit(1).into()) }
}
