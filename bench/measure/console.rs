//! The time of each page of the console, with 5,000 topics and as many lagging subscriptions.

use crate::load::Load;
use crate::table::{Table, once};
use crate::topics::{self, slowest_ms};
use anyhow::{Context as _, ensure};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;
use weir_harness::{Spawned, console_page, try_eventually_blocking};

/// Pause between two requests, so that some of them meet a survey.
const PAUSE: Duration = Duration::from_millis(300);

pub(crate) fn pages(load: &Load) -> anyhow::Result<Table> {
    let weir = topics::start(load)?;
    let mut command = weir.cluster.weir();
    let mut console = Spawned::new(command.arg("console").stdout(Stdio::piped()));
    let mut line = String::new();
    BufReader::new(console.stdout.take().context("no output")?).read_line(&mut line)?;
    let url = line.split_whitespace().last().context("the console has not started")?;
    // Findings about all subscriptions make the most work.
    let last = format!("/findings?q=s-{}", load.scaled(5_000) - 1);
    try_eventually_blocking(Duration::from_secs(120), || {
        ensure!(console_page(url, &last).contains("No consumers"), "the last backlog is not shown");
        Ok(())
    })?;
    let slowest = |paths: &[&str]| {
        let mut slowest: f64 = 0.0;
        for path in paths.iter().cycle().take(paths.len() * load.rounds) {
            std::thread::sleep(PAUSE);
            slowest = slowest.max(slowest_ms(1, || {
                let page = console_page(url, path);
                let is_current = !page.contains("The cluster cannot be read");
                ensure!(page.starts_with("HTTP/1.0 200") && is_current, "{path}: {page}");
                Ok(())
            })?);
        }
        anyhow::Ok(slowest)
    };
    let lists = [
        "/topics",
        "/topics?q=t-4&sort=Size&page=9",
        "/subscriptions",
        "/subscriptions?sort=Acknowledged+/+s",
        "/findings",
        "/groups",
        "/dead-letters",
    ];
    let singles = [
        "/topic?topic=default/t-1",
        "/messages?topic=default/t-1",
        "/subscription?subscription=default/s-1",
        "/seek?subscription=default/s-1&to=latest",
        "/redrive?subscription=default/s-1",
    ];
    Ok(once([
        ("slowest overview, ms", slowest(&["/"])?),
        ("slowest list, ms", slowest(&lists)?),
        ("slowest page of a topic or a subscription, ms", slowest(&singles)?),
        ("peak memory of the console, MiB", console.process().peak_mib()),
    ]))
}
