//! Renders the chart's PodMonitors, rules and dashboards, and compares them with what
//! kube-prometheus-stack selects.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::process::Command;
use weir_e2e::dashboards::DASHBOARDS;
use weir_e2e::prometheus_stack::{self as stack, RELEASE};
use weir_e2e::render::{helms, objects, template};
use weir_e2e::{chart, repository};

/// Returns the objects of Weir's chart, on which all versions of Helm agree.
fn render(arguments: &[&str]) -> anyhow::Result<Vec<Value>> {
    let mut all = Vec::new();
    for result in template(&chart(), arguments) {
        all.push(objects(&result.map_err(anyhow::Error::msg)?));
    }
    assert!(all.iter().all(|one| *one == all[0]), "Helm 3 and 4 differ for {arguments:?}");
    Ok(all.remove(0))
}

/// Returns the objects of Weir with the example, and these values below `monitoring`.
fn weir(monitoring: Value) -> anyhow::Result<Vec<Value>> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, json!({"monitoring": monitoring}).to_string())?;
    let [example, more] =
        [stack::example().as_path(), file.path()].map(|f| f.display().to_string());
    render(&["--values", &example, "--values", &more])
}

/// Returns the objects of a kind, of which there must be this number.
fn of_kind<'a>(objects: &'a [Value], kind: &str, count: usize) -> Vec<&'a Value> {
    let found: Vec<&Value> = objects.iter().filter(|object| object["kind"] == kind).collect();
    assert_eq!(found.len(), count, "objects of the kind {kind}");
    found
}

fn selects(selector: &Value, object: &Value) -> bool {
    let mut wanted = selector["matchLabels"].as_object().expect("labels").iter();
    wanted.all(|(name, value)| object["metadata"]["labels"][name] == *value)
}

#[test]
#[ignore = "needs Helm and Go: make e2e"]
fn kube_prometheus_stack_selects_the_objects_of_the_example() -> anyhow::Result<()> {
    let folder = stack::installed("chart")?;
    let mut helm = Command::new(&helms()[0]);
    helm.args(["template", RELEASE, "-n", stack::NAMESPACE, "--kube-version=1.34.0"]);
    let said =
        helm.arg("--show-only=templates/prometheus/prometheus.yaml").arg(&folder).output()?;
    ensure!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    let theirs = objects(&String::from_utf8(said.stdout)?);
    let prometheus = of_kind(&theirs, "Prometheus", 1)[0];
    let ours = weir(json!({}))?;
    let other = json!({"labels": {"release": "other"}});
    let mislabelled = weir(json!({"podMonitor": other, "rules": other}))?;
    for (kind, count, field) in [("PodMonitor", 2, "podMonitor"), ("PrometheusRule", 1, "rule")] {
        let selector = &prometheus["spec"][format!("{field}Selector")];
        assert!(of_kind(&ours, kind, count).iter().all(|object| selects(selector, object)));
        assert!(!of_kind(&mislabelled, kind, count).iter().any(|object| selects(selector, object)));
        let namespaces = &prometheus["spec"][format!("{field}NamespaceSelector")];
        assert_eq!(*namespaces, json!({}), "all namespaces are searched");
    }
    let admitted = &of_kind(&ours, "StreamCluster", 1)[0]["spec"]["monitoring"]["namespaces"];
    assert_eq!(*admitted, json!([prometheus["metadata"]["namespace"]]));

    let values: Value = serde_yaml_ng::from_slice(&std::fs::read(folder.join("values.yaml"))?)?;
    let sidecar = &values["grafana"]["sidecar"]["dashboards"];
    assert_eq!(sidecar["searchNamespace"], "ALL");
    for map in of_kind(&ours, "ConfigMap", DASHBOARDS.len() + 1) {
        let label = sidecar["label"].as_str().context("a label")?;
        assert_eq!(map["metadata"]["labels"][label], sidecar["labelValue"]);
    }
    Ok(())
}

#[test]
#[ignore = "runs with the other tests of the chart: make e2e"]
fn the_manual_shows_the_example() -> anyhow::Result<()> {
    let page = std::fs::read_to_string(repository().join("docs/operations/monitoring.md"))?;
    let example = std::fs::read_to_string(stack::example())?;
    assert!(page.contains(&format!("```yaml\n{example}```")));
    Ok(())
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn timeout_and_relabelings_reach_both_pod_monitors_after_those_of_the_chart() -> anyhow::Result<()>
{
    let target = json!({"targetLabel": "site", "replacement": "north"});
    let samples = json!([{"action": "drop", "sourceLabels": ["__name__"], "regex": "a"}]);
    let values = json!({"scrapeTimeout": "15s", "relabelings": [target],
        "metricRelabelings": samples, "scrapeClass": "weir"});
    for (authentication, own) in
        [(false, vec!["weir_cluster"]), (true, vec!["weir_cluster", "__address__"])]
    {
        let objects = weir(json!({"podMonitor": values, "authentication": authentication}))?;
        for monitor in of_kind(&objects, "PodMonitor", 2) {
            let endpoint = &monitor["spec"]["podMetricsEndpoints"][0];
            assert_eq!(endpoint["scrapeTimeout"], "15s");
            assert_eq!(endpoint["metricRelabelings"], samples);
            let (last, before) = endpoint["relabelings"].as_array().unwrap().split_last().unwrap();
            assert_eq!(*last, target);
            let labels: Vec<_> = before.iter().filter_map(|r| r["targetLabel"].as_str()).collect();
            let is_of_brokers = monitor["metadata"]["name"] == "weir-brokers";
            assert_eq!(labels, if is_of_brokers { own.clone() } else { Vec::new() });
            assert_eq!(endpoint["scheme"] == "https", is_of_brokers && authentication);
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_timeout_that_prometheus_would_refuse_is_refused() {
    for (interval, timeout) in [("15s", "16s"), ("1m", "1m30s"), ("15s", "soon")] {
        let values = json!({"podMonitor": {"interval": interval, "scrapeTimeout": timeout}});
        let error = weir(values).expect_err(timeout).to_string();
        assert!(error.contains("scrapeTimeout"), "{error}");
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn dashboards_have_the_label_and_the_folder_that_the_sidecar_expects() -> anyhow::Result<()> {
    for (values, (label, value), annotations) in [
        (json!({}), ("grafana_dashboard", "1"), Value::Null),
        (json!({"label": null, "labelValue": null}), ("grafana_dashboard", "1"), Value::Null),
        (json!({"labels": {"grafana_dashboard": "x"}}), ("grafana_dashboard", "x"), Value::Null),
        (json!({"folder": "Weir"}), ("grafana_dashboard", "1"), json!({"grafana_folder": "Weir"})),
        (
            json!({"label": "board", "labelValue": "", "folder": "Weir", "folderAnnotation": "in"}),
            ("board", ""),
            json!({"in": "Weir"}),
        ),
    ] {
        for map in of_kind(&weir(json!({"dashboards": values}))?, "ConfigMap", DASHBOARDS.len() + 1)
        {
            let labels = &map["metadata"]["labels"];
            assert_eq!(labels[label], value, "{values}");
            assert_eq!(labels["grafana_dashboard"].is_null(), label == "board", "{values}");
            assert_eq!(map["metadata"]["annotations"], annotations, "{values}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn brokers_are_scraped_only_in_the_namespaces_that_the_operator_watches() -> anyhow::Result<()> {
    for (values, wanted) in [
        ("--set=cluster.create=true", json!({"any": true})),
        ("--set=watchNamespaces={shop}", json!({"matchNames": ["weir", "shop"]})),
    ] {
        let objects = render(&["--set=monitoring.podMonitor.enabled=true", values])?;
        assert_eq!(of_kind(&objects, "PodMonitor", 2)[0]["spec"]["namespaceSelector"], wanted);
    }
    Ok(())
}
