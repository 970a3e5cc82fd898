//! `weir top`: the busiest topics and the largest backlogs.

use crate::{Output, args};
use serde::Serialize;
use std::collections::VecDeque;
use std::io::IsTerminal as _;
use std::time::Duration;
use weir_admin::findings::{Finding, findings};
use weir_admin::rates::Rates;
use weir_admin::reports::Report;
use weir_admin::reports::health::ClusterHealth;
use weir_admin::survey::{Survey, TopicSummary, take_survey};
use weir_admin::table::{Column, Layout, Table};
use weir_admin::words::{age, or_dash, rate, size};
use weir_client::Client;
use weir_stderr::output;

/// Time over which the rates for findings are measured, so that a short pause is no cause.
const TREND_MS: u64 = 10_000;
/// Number of findings above the tables.
const FINDINGS_MAX: usize = 3;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir top
  weir top --samples 6 --interval 10s -o json")]
pub(crate) struct Top {
    /// Time between two samples, over which the rates are measured.
    #[arg(long, default_value = "2s", value_parser = interval)]
    interval: Duration,
    /// End after this many samples. Default: 1; for text on a terminal, no limit.
    #[arg(long, value_parser = args::count)]
    samples: Option<u64>,
    /// Largest number of topics, and of subscriptions. Default: 10; with -o json, all.
    #[arg(long, value_parser = args::count)]
    max: Option<u64>,
}

fn interval(text: &str) -> Result<Duration, String> {
    let within = Duration::from_millis(500)..=Duration::from_secs(3_600);
    let parsed = args::delay(text).ok().filter(|interval| within.contains(interval));
    parsed.ok_or_else(|| "use a duration from 500ms to 1h".to_owned())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Sample<'a> {
    time_ms: u64,
    seconds: f64,
    #[serde(flatten)]
    health: ClusterHealth,
    /// The busiest first.
    topics: Vec<TopicRow<'a>>,
    /// The largest backlog first.
    subscriptions: Vec<SubscriptionRow<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TopicRow<'a> {
    name: &'a str,
    messages_per_second: f64,
    bytes_per_second: f64,
    messages: u64,
    bytes: u64,
    unreported: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SubscriptionRow<'a> {
    name: &'a str,
    published_per_second: f64,
    acknowledged_per_second: f64,
    backlog: u64,
    oldest_unacked_ms: Option<u64>,
    consumers: u32,
    unreported: usize,
}

impl<'a> Sample<'a> {
    /// `earlier` has at least one survey, the oldest first.
    fn new(earlier: &VecDeque<Survey>, survey: &'a Survey, rows: usize) -> Self {
        let rates = Rates::between(&earlier[earlier.len() - 1], survey);
        let findings = findings(survey, Some(&Rates::between(&earlier[0], survey)));

        let mut topics = survey.topics();
        topics.retain(|t| !t.topic.internal);
        let published = |t: &TopicSummary<'_>| rates.topic(&t.topic.name).messages;
        topics.sort_by(|a, b| published(b).total_cmp(&published(a)).then(b.bytes.cmp(&a.bytes)));
        let topics = topics.iter().take(rows).map(|summary| TopicRow {
            name: &summary.topic.name,
            messages_per_second: published(summary),
            bytes_per_second: rates.topic(&summary.topic.name).bytes,
            messages: summary.messages,
            bytes: summary.bytes,
            unreported: summary.unreported,
        });

        let mut subscriptions = survey.subscriptions();
        subscriptions.retain(|s| !s.subscription.internal);
        subscriptions.sort_by_key(|s| std::cmp::Reverse(s.backlog));
        let subscriptions = subscriptions.iter().take(rows).map(|summary| SubscriptionRow {
            name: &summary.subscription.name,
            published_per_second: rates.subscription(&summary.subscription.name).published,
            acknowledged_per_second: rates.subscription(&summary.subscription.name).acknowledged,
            backlog: summary.backlog,
            oldest_unacked_ms: summary.oldest_age_ms,
            consumers: summary.consumers,
            unreported: summary.unreported,
        });

        Self {
            time_ms: survey.taken_ms,
            seconds: rates.seconds,
            health: ClusterHealth::new(survey, findings),
            topics: topics.collect(),
            subscriptions: subscriptions.collect(),
        }
    }
}

impl Report for Sample<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let ClusterHealth { summary, findings, .. } = &self.health;
        let mut lines = vec![summary.clone()];
        lines.extend(findings.iter().take(FINDINGS_MAX).map(Finding::headline));
        if findings.len() > FINDINGS_MAX {
            let more = findings.len() - FINDINGS_MAX;
            lines.push(format!("and {more} more, which `weir cluster health` lists"));
        }

        let table = |name, figures: [&'static str; 4]| {
            let figures = figures.map(|title| Column::right(title, 10));
            Table::new([Column::left(name, 30)].into_iter().chain(figures))
        };
        // A sum that lacks partitions is a lower bound.
        let sum = |n: u64, lacks: usize| format!("{n}{}", if lacks > 0 { "+" } else { "" });

        let mut topics = table("TOPIC", ["MESSAGES/S", "BYTES/S", "MESSAGES", "SIZE"]);
        for row in &self.topics {
            topics.add_row(&[
                &row.name,
                &rate(row.messages_per_second),
                &size(row.bytes_per_second as u64),
                &sum(row.messages, row.unreported),
                &size(row.bytes),
            ]);
        }

        let mut subscriptions = table("SUBSCRIPTION", ["ACKS/S", "BACKLOG", "OLDEST", "CONSUMERS"]);
        for row in &self.subscriptions {
            subscriptions.add_row(&[
                &row.name,
                &rate(row.acknowledged_per_second),
                &sum(row.backlog, row.unreported),
                &or_dash(row.oldest_unacked_ms.map(age)),
                &row.consumers,
            ]);
        }

        for table in [topics, subscriptions] {
            lines.push(String::new());
            lines.extend(table.lines(layout));
        }
        lines
    }
}

/// Replaces the content of the terminal.
fn redraw(text: String) -> anyhow::Result<()> {
    let text = output::escaped(text).replace('\n', "\x1b[K\n");
    Ok(output::write(format!("\x1b[H{text}\x1b[K\n\x1b[J").as_bytes())?)
}

pub(crate) async fn top(client: &Client, top: Top, output: Output) -> anyhow::Result<()> {
    let is_json = output == Output::Json;
    let is_live = !is_json && std::io::stdout().is_terminal();
    let samples = top.samples.unwrap_or(if is_live { u64::MAX } else { 1 });
    let rows = top.max.unwrap_or(if is_json { u64::MAX } else { 10 });
    let mut earlier = VecDeque::from([take_survey(client).await?]);
    if is_live {
        redraw("measuring".to_owned())?;
    }
    for number in 0..samples {
        tokio::time::sleep(top.interval).await;
        let survey = match take_survey(client).await {
            Err(error) if is_live => {
                redraw(format!("no broker answers, trying again: {error}"))?;
                continue;
            }
            survey => survey?,
        };
        let sample = Sample::new(&earlier, &survey, usize::try_from(rows).unwrap_or(usize::MAX));
        if is_live {
            redraw(sample.lines(Layout::Fitted).join("\n"))?;
        } else {
            if number > 0 && !is_json {
                output::line("")?;
            }
            output.print(&sample)?;
        }
        while earlier.get(1).is_some_and(|next| next.taken_ms + TREND_MS <= survey.taken_ms) {
            earlier.pop_front();
        }
        earlier.push_back(survey);
    }
    Ok(())
}
