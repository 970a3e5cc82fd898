//! Which crate may import which (see ARCHITECTURE.md), read from `cargo metadata`, and cycles
//! between the modules of a crate.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use weir_tidy::{Findings, compare_with_ratchet, files, production, read, root};

fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--no-deps", "--locked", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs this test");
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("cargo metadata");
    let name = |v: &serde_json::Value| v["name"].as_str().expect("a name").to_owned();
    let normal = |p: &serde_json::Value| {
        let all = p["dependencies"].as_array().expect("a list");
        all.iter().filter(|d| d["kind"].is_null()).map(name).collect()
    };
    let packages = metadata["packages"].as_array().expect("a list");
    packages.iter().map(|p| (name(p), normal(p))).collect()
}

#[test]
fn crates_import_only_what_they_may() {
    let all = dependencies();
    let never = |of: &str, banned: &[&str]| {
        let is_banned = |d: &&String| {
            let fits = |b: &&str| d == b || b.strip_suffix('*').is_some_and(|b| d.starts_with(b));
            banned.iter().any(fits)
        };
        let found: Vec<_> = all[of].iter().filter(is_banned).collect();
        assert!(found.is_empty(), "{of} imports {found:?}");
    };
    never("weir-core", &["weir-*", "tokio*", "tonic*", "kube", "rocksdb", "rand"]);
    never("weir-records", &["weir-*", "tokio*", "tonic*", "prost*"]);
    never("weir-proto", &["weir-core", "weir-store", "weir-broker", "weir-client", "weir-crds"]);
    never("weir-checker", &["weir-*"]);
    never("weir-crds", &["weir-core", "weir-store", "weir-broker", "weir-client", "weir-operator"]);
    never("weir-store", &["weir-proto", "weir-client", "weir-broker", "tokio*", "tonic*"]);
    never("weir-security", &["weir-*", "tokio*", "tonic*"]);
    never("weir-engine", &["weir-proto", "weir-broker", "weir-client", "tonic*", "axum", "hyper*"]);
    let listeners = ["weir-grpc", "weir-webhook", "weir-http"];
    never("weir-rpc", &["weir-store", "weir-broker", "weir-peer", "weir-net", "kube"]);
    never("weir-peer", &["weir-store", "weir-broker", "weir-net", "kube"]);
    never("weir-net", &["weir-core", "weir-store", "weir-peer", "weir-proto", "weir-broker"]);
    for listener in listeners {
        never(listener, &["weir-store", "weir-peer", "weir-broker", "weir-client", "kube"]);
        never("weir-rpc", &[listener]);
        never("weir-peer", &[listener]);
        never("weir-net", &[listener]);
        listeners.iter().filter(|other| **other != listener).for_each(|o| never(listener, &[o]));
    }
    never("weir-broker", &["kube", "k8s-openapi", "weir-crds", "weir-client"]);
    never("weir-sim", &["rocksdb", "tokio*", "weir-broker"]);
    never("weir-operator", &["weir-broker", "weir-store", "weir-client", "rocksdb"]);
    never("weir-e2e", &["weir-broker", "weir-store", "weir-core", "weir-operator"]);
    never("weir-client", &["weir-core", "weir-store", "weir-broker", "rocksdb"]);
}

/// Modules of a crate, by the modules they name as `crate::…`. A folder counts as one module.
fn modules(source: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut graph = BTreeMap::<String, BTreeSet<String>>::new();
    for file in files(&[".rs"]).into_iter().filter(|f| f.starts_with(source)) {
        let name = file[source.len()..].split('/').next().expect("a name").trim_end_matches(".rs");
        if ["lib", "main"].contains(&name) || file.contains("/tests") {
            continue;
        }
        let text = read(&file);
        let named = production(&text).split("crate::").skip(1).filter_map(|rest| {
            let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_')?;
            Some(rest[..end].to_owned())
        });
        let of = graph.entry(name.to_owned()).or_default();
        of.extend(named.filter(|other| other != name));
    }
    let known: BTreeSet<String> = graph.keys().cloned().collect();
    graph.values_mut().for_each(|named| named.retain(|n| known.contains(n)));
    graph
}

fn reachable(graph: &BTreeMap<String, BTreeSet<String>>, from: &str) -> BTreeSet<String> {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from.to_owned()]);
    while let Some(module) = next.pop() {
        let new = graph[&module].iter().filter(|m| !seen.contains(*m)).cloned().collect::<Vec<_>>();
        seen.extend(new.iter().cloned());
        next.extend(new);
    }
    seen
}

/// The value is how many modules of a crate are part of a cycle.
#[test]
fn modules_import_each_other_without_cycles() {
    let mut found = Findings::new();
    let crates = ["core", "store", "engine", "rpc", "peer", "listeners/grpc", "listeners/webhook"];
    let crates = crates.map(|name| format!("broker/{name}"));
    let others = ["broker/server", "clients/rust", "operator"].map(str::to_owned);
    for source in crates.into_iter().chain(others).map(|folder| format!("{folder}/src/")) {
        let graph = modules(&source);
        let in_cycle: Vec<_> = graph.keys().filter(|m| reachable(&graph, m).contains(*m)).collect();
        if !in_cycle.is_empty() {
            println!("{source}: {in_cycle:?}");
            found.insert(("modules-in-cycles".to_owned(), source), in_cycle.len());
        }
    }
    compare_with_ratchet(&["modules-in-cycles"], &found);
}
