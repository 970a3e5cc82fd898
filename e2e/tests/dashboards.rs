//! Queries a real Prometheus, which scrapes brokers under load, for every panel and every rule.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use weir_e2e::alone::ApiServer;
use weir_e2e::dashboards::{Chosen, DASHBOARDS, OPERATOR, Query, dashboard, panels, show_traffic};
use weir_e2e::prometheus::{Prometheus, SCRAPED, value};
use weir_e2e::render::{documents, rendered};
use weir_e2e::{chart, repository};
use weir_harness::{Cluster, Spawned, free_address, programs, try_eventually_blocking};

/// Alerts about the machine that runs the test, which may be busy or nearly full.
const ABOUT_THE_MACHINE: [&str; 7] = [
    "WeirPublishLatencyBurnsFast",
    "WeirPublishLatencyBurnsSlowly",
    "WeirDiskAlmostFull",
    "WeirDiskFillsSoon",
    "WeirDiskSlow",
    "WeirPublishSlow",
    "WeirSyncSlow",
];

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Runs a program, and returns its output.
fn run(command: &mut Command) -> anyhow::Result<String> {
    let said = command.output().with_context(|| format!("{command:?}"))?;
    let output = String::from_utf8_lossy(&said.stdout).into_owned();
    let messages = String::from_utf8_lossy(&said.stderr);
    ensure!(said.status.success(), "{command:?}: {output}{messages}");
    Ok(output)
}

fn panels_of(names: &[&str]) -> Vec<Query> {
    names.iter().flat_map(|name| panels(&dashboard(name), Chosen::ALL)).collect()
}

/// Returns the names and expressions of the alerts about brokers.
fn rules() -> Vec<(String, String)> {
    let text = std::fs::read_to_string(chart().join("rules.yaml")).unwrap();
    let rules: Value = serde_yaml_ng::from_str(&text).unwrap();
    let text = |field: &Value| field.as_str().unwrap().to_owned();
    let all = rules["groups"][0]["rules"].as_array().unwrap().iter();
    let all = all.map(|rule| (text(&rule["alert"]), text(&rule["expr"])));
    let is_about_brokers = |expression: &str| {
        // many alerts ask the operator only for their exceptions
        let mut words = expression.split(|c: char| c != '_' && !c.is_alphanumeric());
        words.any(|w| {
            w.starts_with("weir_") && !w.starts_with("weir_operator_") && w != "weir_cluster"
        })
    };
    all.filter(|(_, expression)| is_about_brokers(expression)).collect()
}

/// Three brokers with the topic and the subscriptions of `examples`.
struct Brokers(Cluster);

impl Brokers {
    fn start() -> Self {
        Self(
            Cluster::builder().brokers(3).secure().manifests(repository().join("examples")).start(),
        )
    }

    /// Runs `weir` as an administrator. Spaces separate the arguments.
    fn run(&self, arguments: &str) -> anyhow::Result<String> {
        run(self.0.weir().args(arguments.split(' ')))
    }

    /// Starts a Prometheus that adds these of the labels of the chart's PodMonitor.
    fn scraper(&self, kept: &[&str], honor_labels: bool) -> anyhow::Result<Prometheus> {
        let mut targets = Vec::new();
        for (at, address) in self.0.addresses("metrics").into_iter().enumerate() {
            let pod = format!("default-broker-{at}");
            let mut labels = json!({"namespace": "weir", "pod": pod, "weir_cluster": "default"});
            labels.as_object_mut().unwrap().retain(|name, _| kept.contains(&name.as_str()));
            targets.push((address, labels));
        }
        Prometheus::scraping(&targets, honor_labels)
    }
}

/// Waits until the condition of no alert holds.
fn nothing_fires(server: &Prometheus) -> anyhow::Result<()> {
    try_eventually_blocking(SCRAPED, || {
        for (name, expression) in rules() {
            let found = server.query(&expression)?;
            ensure!(found.is_empty() || ABOUT_THE_MACHINE.contains(&&*name), "{name}: {found:?}");
        }
        Ok(())
    })
}

/// Checks the dashboards, and their present values, with Grafana's packages.
fn nothing_is_red(server: &Prometheus, names: &[&str], folder: &Path) -> anyhow::Result<()> {
    let mut shown = Vec::new();
    for Query { name, text, panel } in panels_of(names) {
        let values = server.query(&text)?;
        let values: Vec<f64> = values.iter().map(value).filter(|v| v.is_finite()).collect();
        ensure!(!values.is_empty() || panel["type"] != "stat", "{name} has no value");
        shown.push(json!({"name": name, "panel": panel, "values": values}));
    }
    let file = folder.join("values.json");
    std::fs::write(&file, Value::from(shown).to_string())?;
    let mut script = Command::new(repository().join("e2e/dashboards.sh"));
    print!("{}", run(script.arg(weir_e2e::prometheus_stack::cache()).arg(file))?);
    Ok(())
}

/// Waits until the query of the manual's ScaledObject has one element, as KEDA requires, with
/// this value.
fn keda_sees(server: &Prometheus, backlog: f64) -> anyhow::Result<()> {
    let page = std::fs::read_to_string(repository().join("docs/operations/monitoring.md"))?;
    let block = page.split("```").find(|block| block.contains("kind: ScaledObject"));
    let object: Value = serde_yaml_ng::from_str(&block.context("no example")?["yaml".len()..])?;
    let query = object["spec"]["triggers"][0]["metadata"]["query"].as_str().context("no query")?;
    try_eventually_blocking(SCRAPED, || {
        let found: Vec<f64> = server.query(query)?.iter().map(value).collect();
        ensure!(found == [backlog], "KEDA sees {found:?} instead of {backlog}");
        Ok(())
    })
}

/// A histogram without observations has series, too, but its quantiles are not numbers.
fn histograms_have_values(server: &Prometheus) -> anyhow::Result<()> {
    try_eventually_blocking(SCRAPED, || {
        for Query { name, text, .. } in panels_of(&DASHBOARDS) {
            if text.contains("histogram_quantile") {
                let found = server.query(&format!("max_over_time((({text}) >= 0)[30m:5s])"))?;
                ensure!(!found.is_empty(), "{name} has no value");
            }
        }
        Ok(())
    })
}

fn other_clusters_are_left_out(server: &Prometheus) -> anyhow::Result<()> {
    for board in DASHBOARDS.map(dashboard) {
        for Query { name, text, .. } in panels(&board, Chosen { cluster: "absent", ..Chosen::ALL })
        {
            ensure!(server.query(&text)?.is_empty(), "{name} ignores the variable cluster");
        }
    }
    Ok(())
}

/// Spreads the last scrapes of a server a minute apart. The dashboards that the chart renders for
/// this interval must have a value at each step.
fn slow_scrapes_leave_no_gaps(server: &Prometheus) -> anyhow::Result<()> {
    const SCRAPES: usize = 6;
    let end = now();
    let mut samples = String::new();
    for mut series in server.query(r#"{job="weir"}[5m]"#)? {
        let labels = series["metric"].as_object_mut().unwrap();
        let name = labels.remove("__name__").unwrap();
        let labels: Vec<String> =
            labels.iter().map(|(key, text)| format!("{key}={text}")).collect();
        let head = format!("{}{{{}}}", name.as_str().unwrap(), labels.join(","));
        let last = series["values"].as_array().unwrap().iter().rev().take(SCRAPES);
        for (age, sample) in last.enumerate().rev() {
            samples +=
                &format!("{head} {} {}\n", sample[1].as_str().unwrap(), end - 60 * age as u64);
        }
    }
    let slow = Prometheus::with_samples(&samples)?;
    let values = "monitoring.dashboards.enabled=true,monitoring.podMonitor.enabled=true,\
                  monitoring.podMonitor.interval=60s";
    let maps = documents(&rendered(values, &[])[0], "ConfigMap");
    for name in DASHBOARDS {
        let text = maps.iter().find_map(|map| map["data"][format!("weir-{name}.json")].as_str());
        let board = serde_json::from_str(text.context("no such dashboard")?)?;
        for Query { name, text, .. } in panels(&board, Chosen::ALL) {
            let series = slow.range(&text, end - 120, end, 15)?;
            let points = series.iter().flat_map(|one| one["values"].as_array().unwrap());
            let times: BTreeSet<_> = points.map(|point| point[0].as_u64()).collect();
            ensure!(times.len() == 9, "{name} has a value at {} of 9 steps", times.len());
        }
    }
    Ok(())
}

/// Causes faults until the series that each rule compares exist.
fn every_rule_has_data(brokers: &Brokers, server: &Prometheus, at: &Path) -> anyhow::Result<()> {
    // an address that refuses each message, and a dead-letter topic that does not exist: its dead
    // letters stay
    let refused = json!({"apiVersion": "weir.dev/v1alpha1", "kind": "Subscription",
        "metadata": {"name": "refused"},
        "spec": {"topic": "orders", "mode": "shared", "filter": "size >= 0",
            "push": {"endpoint": format!("{}/refused", server.url)},
            "deadLetter": {"maxDeliveries": 1, "topic": "nowhere"}}});
    let manifest = at.join("refused.yaml");
    std::fs::write(&manifest, serde_yaml_ng::to_string(&refused)?)?;
    brokers.run(&format!("subscription apply -f {}", manifest.display()))?;
    try_eventually_blocking(SCRAPED, || {
        brokers.run("bench produce --topic orders --records 20")?;
        // only brokers with an archive have its metrics; the drills of these alerts have one
        let of_all_clusters = rules().into_iter().filter(|(name, _)| !name.contains("Archive"));
        for (name, expression) in of_all_clusters {
            let compared = &expression[..expression.rfind(['>', '<']).expect("a comparison")];
            ensure!(!server.query(compared)?.is_empty(), "no data for {name}");
        }
        Ok(())
    })
}

/// Draws the panels of each dashboard over the last minute into `FOLDER/NAME.png`, with gnuplot.
/// The result corresponds to the view in Grafana.
fn draw(server: &Prometheus, folder: &Path) {
    std::fs::create_dir_all(folder).unwrap();
    for file in DASHBOARDS {
        let panels = panels(&dashboard(file), Chosen::ALL);
        let rows = panels.len().div_ceil(3);
        let picture = folder.join(format!("{file}.png"));
        let mut script = format!(
            "set terminal pngcairo size 1500,{} font 'sans,9'\nset output '{}'\n\
             set multiplot layout {rows},3\n\
             set xdata time\nset timefmt '%s'\nset format x '%M:%S'\nset yrange [0:*]\n\
             set offsets 0,0,graph 0.1,0\nset key bottom left samplen 1\n",
            rows * 260,
            picture.display()
        );
        for (at, query) in panels.iter().enumerate() {
            let series = server.range(&query.text, now() - 60, now(), 2).unwrap();
            let mut plots = Vec::new();
            for (n, one) in series.iter().take(6).enumerate() {
                let labels = one["metric"].as_object().into_iter().flatten();
                let label: Vec<&str> = labels
                    .filter(|(k, _)| {
                        !["__name__", "job", "instance", "namespace", "container"]
                            .contains(&k.as_str())
                    })
                    .filter_map(|(_, v)| v.as_str())
                    .collect();
                let points = one["values"].as_array().into_iter().flatten();
                let points: Vec<String> =
                    points.map(|p| format!("{} {}", p[0], p[1].as_str().unwrap_or("0"))).collect();
                script += &format!("$d{at}_{n} << EOD\n{}\nEOD\n", points.join("\n"));
                plots.push(format!(
                    "$d{at}_{n} using 1:2 with lines title \"{}\" noenhanced",
                    label.join(" ")
                ));
            }
            let title = &query.name;
            script += &format!("set title \"{title}\" noenhanced\nplot {}\n", plots.join(", "));
        }
        std::fs::write(folder.join(format!("{file}.gp")), script).unwrap();
        let drawn = Command::new("gnuplot")
            .arg(folder.join(format!("{file}.gp")))
            .status()
            .expect("gnuplot");
        assert!(drawn.success(), "gnuplot could not draw {file}");
    }
}

#[test]
#[ignore = "needs Prometheus: make e2e"]
fn every_panel_and_rule_gives_data() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let brokers = Brokers::start();
    let monitor = brokers.scraper(&["namespace", "pod", "weir_cluster"], false)?;
    let annotations = brokers.scraper(&["namespace", "pod"], true)?;
    let addresses = brokers.scraper(&[], false)?;
    for server in [&monitor, &annotations, &addresses] {
        nothing_fires(server)?;
        try_eventually_blocking(SCRAPED, || {
            let zeros = server.query("weir_records_in_total == 0")?.len();
            ensure!(zeros == 3, "{zeros} brokers count the records of the topic from zero");
            Ok(())
        })?;
    }
    // a single burst, as in a first test of an installation
    keda_sees(&monitor, 0.0)?;
    brokers.run("bench produce --topic orders --records 200")?;
    keda_sees(&monitor, 200.0)?;
    brokers.run("consume --subscription mail --max 200")?;
    keda_sees(&monitor, 0.0)?;
    let file = folder.path().join("message");
    std::fs::write(&file, "later")?;
    brokers.run(&format!("publish orders --delay 1s --file {}", file.display()))?;
    brokers.run("consume --subscription mail --max 1")?;
    brokers.run("bench consume --topic orders --records 200")?;
    brokers.run("consume --subscription stock --max 201")?;
    brokers.run("group reset billing --topic orders --to earliest")?;
    let chosen = Chosen {
        namespace: "weir",
        topic: "default/orders",
        group: "default/billing",
        cluster: "default",
        subscription: "default/mail",
    };
    show_traffic(&monitor, &DASHBOARDS, chosen)?;
    histograms_have_values(&monitor)?;
    other_clusters_are_left_out(&monitor)?;
    let chosen = Chosen { cluster: ".*", ..chosen };
    show_traffic(&annotations, &DASHBOARDS, chosen)?;
    show_traffic(&addresses, &DASHBOARDS, Chosen { namespace: ".*", ..chosen })?;
    nothing_fires(&monitor)?;
    nothing_is_red(&monitor, &DASHBOARDS, folder.path())?;
    // the newest series must have been scraped often enough
    try_eventually_blocking(SCRAPED, || {
        let few = monitor.query(r#"count_over_time(weir_group_lag_seconds[5m]) < 6"#)?;
        ensure!(few.is_empty(), "few scrapes of {few:?}");
        Ok(())
    })?;
    slow_scrapes_leave_no_gaps(&monitor)?;
    if let Some(pictures) = std::env::var_os("WEIR_PICTURES") {
        draw(&monitor, Path::new(&pictures));
    }
    every_rule_has_data(&brokers, &annotations, folder.path())
}

#[test]
#[ignore = "needs Prometheus, kube-apiserver and etcd: make e2e"]
fn local_operator_fills_its_dashboard() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let tools = std::env::var_os("WEIR_E2E_BIN").context("WEIR_E2E_BIN is set by make e2e")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let api = runtime.block_on(ApiServer::start(tools.as_ref(), folder.path().join("api")))?;
    let operator = |argument: &str| {
        let mut command = Command::new(programs().join("weir-operator"));
        command.env("KUBECONFIG", &api.kubeconfig).arg(argument);
        command
    };
    run(&mut operator("--apply-definitions"))?;
    let address = free_address();
    let _operator = Spawned::new(&mut operator(&format!("--metrics-listen={address}")));
    // without a StreamCluster, the operator reconciles them and calls no broker
    let resources = include_str!("../../examples/orders.yaml");
    try_eventually_blocking(SCRAPED, || {
        runtime.block_on(weir_e2e::apply(&api.client, "default", resources)).map(drop)
    })?;
    let broker = Cluster::start(1);
    let of_broker = json!({"namespace": "shop", "weir_cluster": "default"});
    let targets = [
        (address.to_string(), json!({"namespace": "weir", "pod": "weir-operator-a"})),
        (broker.addresses("metrics").remove(0), of_broker),
    ];
    let server = Prometheus::scraping(&targets, false)?;
    let chosen = Chosen { namespace: "shop", cluster: "default", ..Chosen::ALL };
    show_traffic(&server, &[OPERATOR], chosen)?;
    nothing_is_red(&server, &[OPERATOR], folder.path())
}

#[test]
#[ignore = "runs with the other tests of the dashboards: make e2e"]
fn every_dashboard_is_tested_and_has_the_variable_cluster_and_links_to_the_others() {
    let files = std::fs::read_dir(chart().join("dashboards")).unwrap();
    assert_eq!(files.count(), DASHBOARDS.len() + 1);
    for board in DASHBOARDS.into_iter().chain([OPERATOR]).map(dashboard) {
        let variables = board["templating"]["list"].as_array().unwrap();
        assert!(variables.iter().any(|variable| variable["name"] == "cluster"), "{}", board["uid"]);
        let link = &board["links"][0];
        assert_eq!([&board["tags"], &link["tags"]], [&json!(["weir"]); 2]);
        assert!(link["includeVars"] == true && link["keepTime"] == true);
    }
}

#[test]
fn the_topic_dashboard_ranks_the_partitions_that_it_draws() {
    let board = dashboard("topic");
    let targets =
        board["panels"].as_array().unwrap().iter().flat_map(|at| at["targets"].as_array());
    let is_by_partition = |at: &&Value| at["legendFormat"] == "{{topic}}/{{partition}}";
    let by_partition = Vec::from_iter(targets.flatten().filter(is_by_partition));

    assert_eq!(by_partition.len(), 4);
    assert!(by_partition.iter().all(|at| at["expr"].as_str().unwrap().contains("topk(20,")));
}

#[test]
#[ignore = "needs Prometheus: make e2e"]
fn alerts_fire_in_their_test_cases_and_not_in_similar_ones() -> anyhow::Result<()> {
    run(Command::new("promtool").args(["check", "rules"]).arg(chart().join("rules.yaml")))?;
    run(Command::new("promtool").args(["test", "rules"]).arg(chart().join("rules_test.yaml")))?;
    Ok(())
}

/// Returns the series of a panel for the topic `a/orders`, if these series have these values at two
/// scrapes.
fn shown(name: &str, series: &[(&str, [u32; 2])]) -> anyhow::Result<Vec<Value>> {
    let mut samples = String::new();
    let end = now();
    for (head, [before, after]) in series {
        samples += &format!("{head} {before} {}\n{head} {after} {end}\n", end - 15);
    }
    let board = dashboard(name.split(':').next().unwrap());
    let queries = panels(&board, Chosen { topic: "a/orders", ..Chosen::ALL });
    let query = queries.iter().find(|query| query.name == name).context("no such panel")?;
    Prometheus::with_samples(&samples)?.range(&query.text, end, end, 1)
}

#[test]
#[ignore = "needs Prometheus: make e2e"]
fn a_leaderless_partition_counts_once_for_all_its_replicas() -> anyhow::Result<()> {
    let series = [
        (r#"weir_partitions_leaderless{namespace="a",weir_cluster="x",pod="x-broker-0"}"#, [1, 1]),
        (r#"weir_partitions_leaderless{namespace="a",weir_cluster="x",pod="x-broker-1"}"#, [1, 1]),
        (r#"weir_partitions_leaderless{namespace="a",weir_cluster="y",pod="y-broker-0"}"#, [2, 2]),
    ];
    assert_eq!(shown("overview: Leaderless partitions", &series)?[0]["values"][0][1], "3");
    Ok(())
}

#[test]
#[ignore = "needs Prometheus: make e2e"]
fn a_broker_that_is_cut_off_counts_only_if_its_cluster_has_no_majority() -> anyhow::Result<()> {
    let mut series = Vec::new();
    for (pod, leaderless, in_majority) in
        [("x-broker-0", 0, 1), ("x-broker-1", 26, 0), ("y-broker-0", 2, 0)]
    {
        let labels = format!(r#"{{instance="{pod}",pod="{pod}",weir_cluster="{}"}}"#, &pod[..1]);
        series.push((format!("weir_partitions_leaderless{labels}"), [leaderless; 2]));
        series.push((format!("weir_in_majority{labels}"), [in_majority; 2]));
    }

    let series = Vec::from_iter(series.iter().map(|(head, values)| (head.as_str(), *values)));
    assert_eq!(shown("overview: Leaderless partitions", &series)?[0]["values"][0][1], "2");
    Ok(())
}

#[test]
#[ignore = "needs Prometheus: make e2e"]
fn an_outage_shows_beside_a_running_cluster() -> anyhow::Result<()> {
    let series = [
        (r#"weir_cluster_brokers{namespace="a",weir_cluster="x",pod="x-broker-0"}"#, [3, 3]),
        (r#"weir_cluster_brokers{namespace="a",weir_cluster="x",pod="x-broker-1"}"#, [3, 3]),
        (
            r#"weir_operator_condition{kind="StreamCluster",resource_namespace="a",name="y",type="Ready",status="False"}"#,
            [1, 1],
        ),
    ];
    assert_eq!(shown("overview: Missing brokers", &series)?[0]["values"][0][1], "1");
    assert_eq!(shown("overview: Clusters down", &series)?[0]["values"][0][1], "1");
    Ok(())
}

#[test]
#[ignore = "needs Prometheus: make e2e"]
fn a_tile_names_the_findings_and_does_not_take_a_missing_operator_for_health() -> anyhow::Result<()>
{
    let series = [
        (r#"weir_cluster_brokers{namespace="a",weir_cluster="x"}"#, [3, 3]),
        (r#"weir_operator_condition{resource_namespace="a",name="x",type="Unhealthy"}"#, [1, 1]),
        (r#"weir_operator_findings{cluster="x",severity="critical",reason="DiskFull"}"#, [2, 2]),
    ];
    for (count, reason, value) in
        [(1, "Findings", "-1"), (2, "Findings", "0"), (3, "DiskFull", "2")]
    {
        let found = shown("overview: Critical findings", &series[..count])?;
        assert_eq!(found.len(), 1);
        assert_eq!([&found[0]["metric"]["reason"], &found[0]["values"][0][1]], [reason, value]);
    }
    Ok(())
}

#[test]
#[ignore = "needs Prometheus: make e2e"]
fn dropped_messages_are_those_of_the_chosen_topic() -> anyhow::Result<()> {
    let series = [
        (r#"weir_subscription_backlog_messages{subscription="a/mail",topic="a/orders"}"#, [0, 0]),
        (r#"weir_subscription_backlog_messages{subscription="a/audit",topic="a/logs"}"#, [0, 0]),
        (r#"weir_subscription_dropped_messages_total{subscription="a/mail",reason="x"}"#, [0, 5]),
        (r#"weir_subscription_dropped_messages_total{subscription="a/audit",reason="x"}"#, [0, 5]),
    ];
    let found = shown("topic: Dropped messages", &series)?;
    let labels: Vec<&Value> = found.iter().map(|series| &series["metric"]).collect();
    assert_eq!(labels, [&json!({"subscription": "a/mail", "reason": "x"})]);
    Ok(())
}
