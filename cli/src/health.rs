//! `weir cluster health`: examines the cluster, once or until it is healthy.

use crate::{Exit, Output, args};
use std::time::{Duration, Instant};
use weir_admin::findings::{Finding, findings};
use weir_admin::rates::Rates;
use weir_admin::reports::health::ClusterHealth;
use weir_admin::survey::{Survey, take_survey};
use weir_client::{Client, Error};

/// Time over which the rates of a subscription that lags are measured.
const MEASURED_FOR: Duration = Duration::from_secs(2);
/// Pause between the surveys of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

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

pub(crate) async fn examine(client: &Client) -> Result<(Survey, ClusterHealth), Error> {
    let (survey, mut found) = survey(client).await?;
    if !survey.assignments().any(|partition| survey.is_leaderless(partition)) {
        found.extend(weir_admin::half_messages::parked(client).await);
    }

    let report = ClusterHealth::new(&survey, found);
    Ok((survey, report))
}

/// Surveys the cluster; twice, if the cause of a lag depends on rates.
async fn survey(client: &Client) -> Result<(Survey, Vec<Finding>), Error> {
    let first = take_survey(client).await?;
    let found = findings(&first, None);
    if !found.iter().any(|finding| ["Behind", "RateLimited"].contains(&finding.reason)) {
        return Ok((first, found));
    }
    tokio::time::sleep(MEASURED_FOR).await;
    let second = take_survey(client).await?;
    let found = findings(&second, Some(&Rates::between(&first, &second)));
    Ok((second, found))
}

/// Examines the cluster until it is healthy, or the time is over. No broker needs to run at first.
async fn wait_for(client: &Client, within: Duration) -> Result<ClusterHealth, Error> {
    let begun = Instant::now();
    let progress = indicatif::ProgressBar::new_spinner();
    loop {
        let examined = examine(client).await.map(|(_, report)| report);
        let fault = match &examined {
            Ok(report) if !report.healthy => Some(report.findings[0].headline()),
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
    let report = examined.map_err(|error| match error {
        Error::Deadline { .. } => {
            anyhow::Error::from(error).context("no broker was reached; `weir doctor` says why")
        }
        _ => error.into(),
    })?;

    output.print(&report)?;
    if report.healthy { Ok(()) } else { Err(Exit(1).into()) }
}
