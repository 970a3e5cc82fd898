//! `weir top`: the busiest topics and the largest backlogs.

use crate::{Output, args, health};
use indicatif::HumanBytes;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io::IsTerminal as _;
use std::time::Duration;
use weir_admin::findings::{Finding, findings};
use weir_admin::rates::Rates;
use weir_admin::survey::{SubscriptionSummary, Survey, TopicSummary};
use weir_admin::words::{age, rate};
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

struct Sample<'a> {
    survey: &'a Survey,
    rates: Rates,
    findings: Vec<Finding>,
    /// The busiest first.
    topics: Vec<TopicSummary<'a>>,
    /// The largest backlog first.
    subscriptions: Vec<SubscriptionSummary<'a>>,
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
        topics.truncate(rows);
        let mut subscriptions = survey.subscriptions();
        subscriptions.retain(|s| !s.subscription.internal);
        subscriptions.sort_by_key(|s| std::cmp::Reverse(s.backlog));
        subscriptions.truncate(rows);
        Self { survey, rates, findings, topics, subscriptions }
    }

    fn json(&self) -> Value {
        let topics = Vec::from_iter(self.topics.iter().map(|t| {
            let rate = self.rates.topic(&t.topic.name);
            json!({"name": t.topic.name, "messagesPerSecond": rate.messages,
                "bytesPerSecond": rate.bytes, "messages": t.messages, "bytes": t.bytes,
                "unreported": t.unreported})
        }));
        let subscriptions = Vec::from_iter(self.subscriptions.iter().map(|s| {
            let rate = self.rates.subscription(&s.subscription.name);
            json!({"name": s.subscription.name, "publishedPerSecond": rate.published,
                "acknowledgedPerSecond": rate.acknowledged, "backlog": s.backlog,
                "oldestUnackedMs": s.oldest_age_ms, "consumers": s.consumers,
                "unreported": s.unreported})
        }));
        json!({"timeMs": self.survey.taken_ms, "seconds": self.rates.seconds,
            "healthy": health::is_healthy(&self.findings), "topics": topics,
            "subscriptions": subscriptions,
            "findings": Vec::from_iter(self.findings.iter().map(Finding::json))})
    }

    fn text(&self) -> String {
        let mut lines = vec![health::summary(self.survey, &self.findings)];
        lines.extend(self.findings.iter().take(FINDINGS_MAX).map(health::headline));
        if self.findings.len() > FINDINGS_MAX {
            let more = self.findings.len() - FINDINGS_MAX;
            lines.push(format!("and {more} more, which `weir cluster health` lists"));
        }
        let row = |name: &str, cells: &[&str]| {
            cells.iter().fold(format!("{name:<30}"), |row, cell| format!("{row} {cell:>10}"))
        };
        // A sum that lacks partitions is a lower bound.
        let sum = |n: u64, lacks: usize| format!("{n}{}", if lacks > 0 { "+" } else { "" });
        lines.push(String::new());
        lines.push(row("TOPIC", &["MESSAGES/S", "BYTES/S", "MESSAGES", "SIZE"]));
        for t in &self.topics {
            let published = self.rates.topic(&t.topic.name);
            let bytes = HumanBytes(published.bytes as u64).to_string();
            let messages = sum(t.messages, t.unreported);
            let size = HumanBytes(t.bytes).to_string();
            lines.push(row(&t.topic.name, &[&rate(published.messages), &bytes, &messages, &size]));
        }
        lines.push(String::new());
        lines.push(row("SUBSCRIPTION", &["ACKS/S", "BACKLOG", "OLDEST", "CONSUMERS"]));
        for s in &self.subscriptions {
            let name = &s.subscription.name;
            let acks = rate(self.rates.subscription(name).acknowledged);
            let backlog = sum(s.backlog, s.unreported);
            let oldest = s.oldest_age_ms.map_or("-".to_owned(), age);
            lines.push(row(name, &[&acks, &backlog, &oldest, &s.consumers.to_string()]));
        }
        lines.join("\n")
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
    let mut earlier = VecDeque::from([Survey::take(client).await?]);
    if is_live {
        redraw("measuring".to_owned())?;
    }
    for number in 0..samples {
        tokio::time::sleep(top.interval).await;
        let survey = match Survey::take(client).await {
            Err(error) if is_live => {
                redraw(format!("no broker answers, trying again: {error}"))?;
                continue;
            }
            survey => survey?,
        };
        let sample = Sample::new(&earlier, &survey, usize::try_from(rows).unwrap_or(usize::MAX));
        if is_live {
            redraw(sample.text())?;
        } else {
            let gap = if number == 0 { "" } else { "\n" };
            output.done(format_args!("{gap}{}", sample.text()), sample.json())?;
        }
        while earlier.get(1).is_some_and(|next| next.taken_ms + TREND_MS <= survey.taken_ms) {
            earlier.pop_front();
        }
        earlier.push_back(survey);
    }
    Ok(())
}
