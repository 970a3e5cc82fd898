//! Which crate may import which (see ARCHITECTURE.md), read from cargo, and which module of a crate
//! may import which, read from the paths in its source.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use weir_tidy::{files, production, read, root};

/// Crates or modules, each with those that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Every crate of the workspace, with the others that it imports outside of tests. Names lack the
/// prefix `weir-`.
const IMPORTS: &[(&str, &str)] = &[
    ("checker", ""),
    ("harness", ""),
    ("interface-tests", ""),
    ("limits", ""),
    ("pattern", ""),
    ("core", "limits pattern"),
    ("records", ""),
    ("reference", ""),
    ("security", "pattern"),
    ("stderr", ""),
    ("system-tests", ""),
    ("tidy", ""),
    ("tls", ""),
    ("proto", "limits pattern records"),
    ("store", "core"),
    ("engine", "core records security stderr"),
    ("rpc", "core engine proto security"),
    ("peer", "core engine proto records rpc security tls"),
    ("gateway", "client engine proto records rpc security"),
    // listeners know neither the core, the store, the peers nor each other
    ("net", "engine security tls"),
    ("grpc", "engine gateway net proto records rpc security"),
    ("http", "engine gateway net records rpc security"),
    ("pubsub", "engine gateway proto records rpc security"),
    ("kafka", "engine net proto records rpc security"),
    ("webhook", "engine security"),
    ("rocketmq", "engine gateway proto records rpc security"),
    (
        "broker",
        "core engine gateway grpc http kafka net peer proto pubsub rocketmq rpc security stderr \
         store tls webhook",
    ),
    // the operator and clients know brokers only by their wire protocol
    ("crds", "proto security"),
    ("operator", "crds proto security stderr tls"),
    ("client", "proto records security tls"),
    ("stories", "client"),
    ("cli", "broker checker client crds proto records security stderr tls"),
    ("e2e", "crds harness proto tls"),
    ("sim", "checker core records store"),
    (
        "fuzz",
        "core crds engine gateway http kafka proto pubsub records rocketmq rpc security sim \
         store webhook",
    ),
    ("bench", "broker client core engine harness kafka proto records security store tls"),
];

/// Prefixes of libraries on which a crate does not depend, not even through others.
const NEVER_LINKED: &[(&str, &str)] = &[
    ("core", "tokio tonic kube rocksdb"),
    ("records", "tokio tonic prost"),
    ("security", "tokio tonic"),
    ("checker", "tonic"),
    ("store", "tokio tonic"),
    ("engine", "tonic axum hyper h2 kube rocksdb"),
    ("broker", "kube k8s-openapi"),
    ("sim", "tokio tonic"),
    ("operator", "rocksdb"),
    ("client", "rocksdb"),
    ("harness", "rocksdb tonic"),
];

/// Libraries that a crate does not import itself, although its dependencies may.
const NEVER_IMPORTED: &[(&str, &str)] =
    &[("core", "rand parking_lot"), ("engine", "prost"), ("sim", "rocksdb")];

fn cargo(arguments: &str) -> String {
    let output = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()))
        .args(arguments.split(' '))
        .arg("--locked")
        .current_dir(root())
        .output()
        .expect("cargo runs this test");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo writes UTF-8")
}

fn dependencies() -> Graph {
    let metadata = cargo("metadata --format-version 1 --no-deps");
    let metadata: serde_json::Value = serde_json::from_str(&metadata).expect("JSON");
    let name = |v: &serde_json::Value| v["name"].as_str().expect("a name").to_owned();
    let imported = |p: &serde_json::Value| {
        let all = p["dependencies"].as_array().expect("a list");
        all.iter().filter(|d| d["kind"] != "dev").map(name).collect()
    };
    let packages = metadata["packages"].as_array().expect("a list");
    packages.iter().map(|p| (name(p), imported(p))).collect()
}

#[test]
fn every_crate_and_every_import_within_the_workspace_is_declared() {
    let all = dependencies();
    let full = |name: &str| format!("weir-{name}");
    let declared: Graph = IMPORTS
        .iter()
        .map(|(of, names)| (full(of), names.split_whitespace().map(full).collect()))
        .collect();
    for (name, imports) in &all {
        let own = imports.iter().filter(|other| all.contains_key(*other)).cloned().collect();
        assert_eq!(Some(&own), declared.get(name), "the imports of {name} differ from IMPORTS");
    }
    assert_eq!(all.len(), IMPORTS.len(), "IMPORTS names a crate that does not exist");
}

#[test]
fn no_crate_depends_on_a_library_of_another_layer() {
    for (of, banned) in NEVER_LINKED {
        let tree = cargo(&format!("tree --package weir-{of} --edges normal --prefix none"));
        let found = tree.lines().find(|line| banned.split(' ').any(|b| line.starts_with(b)));
        assert_eq!(found, None, "see `cargo tree --package weir-{of} --edges normal`");
    }
    let all = dependencies();
    for (of, banned) in NEVER_IMPORTED {
        let found = banned.split(' ').find(|b| all[&format!("weir-{of}")].contains(*b));
        assert_eq!(found, None, "imported by weir-{of}");
    }
}

#[test]
fn the_command_line_without_the_broker_needs_neither_cpp_nor_linux() {
    let tree = cargo(
        "tree --package weir-cli --no-default-features --edges normal,build --prefix none \
         --target aarch64-apple-darwin",
    );
    let banned = ["weir-broker", "librocksdb", "bindgen", "tikv-jemalloc", "procfs", "linux-raw"];
    let found = tree.lines().find(|line| banned.iter().any(|name| line.starts_with(name)));
    assert_eq!(found, None, "see `cargo tree --package weir-cli --no-default-features`");
}

/// Source of a file without its unit tests and its lines of comments.
fn code(file: &str) -> String {
    // a module of tests in another file does not end the production code
    let text = read(file)
        .replace("#[cfg(test)]\nmod testing;", "")
        .replace("#[cfg(test)]\nmod tests;", "");
    let lines = production(&text).lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}

fn identifiers(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// First segments of the paths that follow `prefix`, also of those in braces.
fn named_after<'a>(prefix: &str, code: &'a str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for rest in code.split(prefix).skip(1) {
        names.extend(identifiers(rest).next());
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            if depth <= 0 {
                break;
            }
            if c == ',' && depth == 1 && !rest[at + 1..].trim_start().starts_with('}') {
                names.extend(identifiers(&rest[at..]).next());
            }
        }
    }
    names
}

/// Modules of the crate in the folder `source`. A folder counts as one module. A name that `lib.rs`
/// re-exports counts as its module.
fn modules(source: &str) -> Graph {
    let lib = code(&format!("{source}lib.rs"));
    let mut exported = BTreeMap::new();
    for path in lib.split("pub use ").skip(1).filter_map(|rest| rest.split(';').next()) {
        let mut names = identifiers(path).filter(|name| !["self", "crate"].contains(name));
        let module = names.next().expect("a path");
        exported.extend(names.map(|name| (name, module)));
    }
    let mut graph = Graph::new();
    for file in files(&[".rs"]) {
        let Some(path) = file.strip_prefix(source) else { continue };
        let path: Vec<_> = identifiers(path).filter(|part| !["mod", "rs"].contains(part)).collect();
        if ["lib", "main", "bin", "testing"].contains(&path[0]) || path.contains(&"tests") {
            continue;
        }
        let code = code(&file).replace(&"super::".repeat(path.len()), "crate::");
        let named = named_after("crate::", &code).into_iter();
        let named = named.flat_map(|name| [name, exported.get(name).unwrap_or(&name)]);
        let others = named.filter(|other| *other != path[0]).map(str::to_owned);
        graph.entry(path[0].to_owned()).or_default().extend(others);
    }
    let known: BTreeSet<String> = graph.keys().cloned().collect();
    graph.values_mut().for_each(|named| named.retain(|n| known.contains(n)));
    graph
}

fn reachable<'a>(graph: &'a Graph, from: &'a str) -> BTreeSet<&'a str> {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        next.extend(graph[module].iter().map(String::as_str).filter(|other| seen.insert(*other)));
    }
    seen
}

#[test]
fn paths_are_found_within_braces() {
    let code = "use crate::{\n a::{x, y},\n b,\n};\nuse crate::c::{z, w}; f(crate::d::E, g)";
    assert_eq!(named_after("crate::", code), ["a", "b", "c", "d"]);
}

#[test]
fn modules_import_each_other_without_cycles() {
    for lib in files(&["/src/lib.rs"]) {
        let source = lib.trim_end_matches("lib.rs");
        if ["broker/", "clients/", "lib/security/", "operator/"]
            .iter()
            .any(|folder| source.starts_with(folder))
        {
            let graph = modules(source);
            let is_in_cycle =
                |module: &&String| reachable(&graph, module).contains(module.as_str());
            let found: Vec<_> = graph.keys().filter(is_in_cycle).collect();
            assert!(found.is_empty(), "{source}: these modules are part of a cycle: {found:?}");
        }
    }
}

#[test]
fn the_leaves_of_the_core_import_only_each_other() {
    let graph = modules("broker/core/src/");
    let leaves = BTreeSet::from(["features", "hash", "ids", "limits"]);
    for leaf in &leaves {
        assert!(reachable(&graph, leaf).is_subset(&leaves), "{leaf} imports {:?}", graph[*leaf]);
    }
    // effects carry the writes to the store and the answers of the state machines
    let is_allowed = |m: &str| leaves.contains(m) || ["machine", "storage"].contains(&m);
    assert!(graph["effects"].iter().all(|m| is_allowed(m)), "{:?}", graph["effects"]);
}

/// Tasks of the engine act without a session, so the facade is above all of them.
#[test]
fn within_the_engine_only_the_requests_of_the_facade_depend_on_it() {
    let graph = modules("broker/engine/src/");
    let above: Vec<_> = graph.keys().filter(|m| reachable(&graph, m).contains("broker")).collect();
    assert_eq!(
        above,
        ["admin", "cluster", "fetch", "grants", "log", "lookup", "messages", "publish", "routes"]
    );
}

/// The compiler keeps these types out of reach of a `Broker`. This test keeps the server from
/// passing them to a listener.
#[test]
fn listeners_use_only_the_facade() {
    let internal = ["Engine", "Driver", "BrokerView", "PartitionReader", "Remote"];
    for file in files(&[".rs"]) {
        if ["broker/listeners/", "broker/push/", "broker/rpc/"].iter().any(|f| file.starts_with(f))
        {
            let code = code(&file);
            assert_eq!(identifiers(&code).find(|name| internal.contains(name)), None, "{file}");
        }
    }
}
