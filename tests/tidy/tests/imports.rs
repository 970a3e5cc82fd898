//! Which crate may import which (see ARCHITECTURE.md), read from cargo, and which file of a crate
//! may import which. [`weir_tidy::imports`] defines what an import between files is.

use std::collections::BTreeSet;
use std::process::Command;
use weir_tidy::imports::{Graph, of_crate};
use weir_tidy::{files, production, read, root};

/// Every crate of the workspace, with the others that it imports outside of tests. Names lack the
/// prefix `weir-`.
const IMPORTS: &[(&str, &str)] = &[
    ("accounting", ""),
    ("batch", ""),
    ("bucket", ""),
    ("checker", ""),
    ("harness", "proto"),
    ("amqp-client", "amqp harness"),
    ("interface-tests", ""),
    ("limits", ""),
    ("pattern", ""),
    ("core", "batch limits pattern"),
    ("filter", "pattern records"),
    ("records", "batch"),
    ("reference", ""),
    ("schemas", ""),
    ("security", "pattern"),
    ("settings", "security"),
    ("settings-file", "pattern security settings"),
    ("stderr", ""),
    ("system-tests", ""),
    ("tidy", ""),
    ("tls", ""),
    ("proto", "limits pattern records"),
    ("findings", "proto"),
    ("follow", "proto records"),
    ("store", "core"),
    ("archive", "core"),
    ("engine", "core filter records security settings stderr"),
    ("rpc-macros", ""),
    ("rpc", "core engine proto rpc-macros security settings"),
    ("peer", "core engine proto records rpc security tls"),
    ("gateway", "engine follow proto records rpc security settings"),
    // listeners know neither the core, the store, the peers nor each other
    ("net", "engine security settings tls"),
    ("queues", "engine follow gateway proto records rpc security"),
    ("amqp", "engine gateway net proto queues records rpc security"),
    ("grpc", "engine gateway net proto records rpc security settings"),
    ("http", "engine gateway net proto queues records rpc security settings"),
    ("pubsub", "engine gateway proto records rpc security settings"),
    ("kafka", "batch engine gateway net proto records rpc security settings"),
    ("amqp10", "engine gateway net queues records security"),
    ("stomp", "engine gateway net proto queues records security"),
    ("zmtp", "engine gateway net proto queues records rpc security"),
    ("webhook", "engine security settings"),
    ("rocketmq", "engine gateway proto records rpc security settings"),
    (
        "broker",
        "amqp amqp10 archive backup-file bucket core engine gateway grpc http kafka net peer \
         proto pubsub rocketmq rpc security settings-file stderr stomp store tls webhook zmtp",
    ),
    ("embed", "client engine gateway grpc net proto settings"),
    // the operator and clients know brokers only by their wire protocol
    ("crds", "proto security settings-file"),
    ("operator", "crds findings proto security settings-file stderr tls"),
    ("client", "follow proto records security tls"),
    ("stories", "client"),
    ("backup-file", "bucket pattern proto"),
    ("backup", "admin backup-file batch client filter findings pattern proto records"),
    ("admin", "client filter findings pattern proto records schemas security stderr"),
    ("console", "admin client crds proto"),
    (
        "cli",
        "admin backup broker checker client console crds pattern proto records schemas security \
         settings-file stderr tls",
    ),
    ("e2e", "crds harness proto tls"),
    ("sim", "archive checker core records store"),
    (
        "fuzz",
        "amqp amqp10 backup-file core crds engine filter gateway http kafka proto pubsub records \
         rocketmq rpc security sim stomp store webhook zmtp",
    ),
    (
        "bench",
        "amqp-client broker client core embed engine harness kafka proto records security \
         settings store tls",
    ),
];

/// Prefixes of libraries on which a crate does not depend, not even through others.
const NEVER_LINKED: &[(&str, &str)] = &[
    ("core", "tokio tonic kube rocksdb"),
    ("archive", "tokio tonic rocksdb object_store"),
    ("records", "tokio tonic prost"),
    ("security", "tokio tonic"),
    ("settings-file", "tokio tonic"),
    ("checker", "tonic"),
    ("store", "tokio tonic"),
    ("engine", "tonic axum hyper h2 kube rocksdb weir-settings-file"),
    ("broker", "kube k8s-openapi apache-avro weir-client"),
    ("sim", "tokio tonic"),
    ("operator", "rocksdb"),
    ("client", "rocksdb weir-settings"),
    ("harness", "rocksdb"),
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

/// Returns [`IMPORTS`], with a prefix before each name.
fn declared_imports(prefix: &str) -> Graph {
    let full = |name: &str| format!("{prefix}{name}");
    IMPORTS
        .iter()
        .map(|(of, names)| (full(of), names.split_whitespace().map(full).collect()))
        .collect()
}

#[test]
fn every_crate_and_every_import_within_the_workspace_is_declared() {
    let all = dependencies();
    let declared = declared_imports("weir-");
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

#[test]
fn an_embedded_broker_needs_neither_rocksdb_nor_jemalloc() {
    let tree = cargo("tree --package weir-embed --edges normal,build --prefix none");
    let banned = ["weir-broker", "rocksdb", "librocksdb", "bindgen", "tikv-jemalloc", "jemalloc"];
    let found = tree.lines().find(|line| banned.iter().any(|name| line.starts_with(name)));
    assert_eq!(found, None, "see `cargo tree --package weir-embed --edges normal,build`");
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

/// The files that `from` imports, directly or not, without entering an excluded file.
fn reachable<'a>(
    graph: &'a Graph,
    from: &'a str,
    is_excluded: impl Fn(&str) -> bool,
) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    let mut next = vec![from];
    while let Some(module) = next.pop() {
        let imported = graph[module].iter().map(String::as_str);
        next.extend(imported.filter(|other| !is_excluded(other) && seen.insert(*other)));
    }
    seen
}

/// Imports between the files of the crate that begins at `root_file`.
fn imports(root_file: &str) -> Graph {
    of_crate(root_file, &|file| std::fs::read_to_string(root().join(file)).ok())
}

/// Returns true if `file` is the file `module`, or lies in that module's folder.
fn is_within(file: &str, module: &str) -> bool {
    let folder = module.trim_end_matches("/mod.rs").trim_end_matches(".rs");
    file == module || file.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))
}

/// A module may share items with its children, so a path back through a module that contains both
/// files is no cycle. The root of a crate has no such exemption.
fn is_cyclic(graph: &Graph, from: &str, to: &str) -> bool {
    let contains_both = |module: &str| is_within(from, module) && is_within(to, module);
    !contains_both(to) && reachable(graph, to, contains_both).contains(from)
}

/// The imports that are part of a cycle.
fn cycles(graph: &Graph) -> Vec<String> {
    let imports = graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    let cyclic = imports.filter(|(from, to)| is_cyclic(graph, from, to));
    cyclic.map(|(from, to)| format!("{from} imports {to}")).collect()
}

#[test]
fn only_a_module_and_its_children_may_import_each_other() {
    // Each file imports the next, and the last imports the first.
    let is_accepted = |ring: &str| {
        let names = ring.split(' ').map(|name| format!("src/{name}.rs"));
        let imported = names.clone().cycle().skip(1).map(|name| BTreeSet::from([name]));
        let graph: Graph = names.zip(imported).collect();
        cycles(&graph).is_empty()
    };

    for ring in ["a a/b", "a/mod a/b", "a a/b a/c", "a a/b/mod a/b/c"] {
        assert!(is_accepted(ring), "{ring}");
    }
    for ring in ["a ab", "a/b a/c", "a a/b d", "a/b a d", "lib a"] {
        assert!(!is_accepted(ring), "{ring}");
    }
}

#[test]
fn an_import_leads_to_the_file_that_defines_the_item() {
    let has_cycle = |a: &str| {
        let sources = [
            ("src/lib.rs", "mod a; mod b; pub use b::{B, f as g}; use a::A; struct Root;"),
            ("src/b/mod.rs", "mod c; pub use c::*; pub fn f() { super::a::A }"),
            ("src/b/c.rs", "pub struct B(crate::a::A); pub struct C;"),
            ("src/a.rs", &format!("pub struct A; {a}")),
        ];
        let read = |file: &str| Some(sources.iter().find(|(name, _)| *name == file)?.1.to_owned());
        !cycles(&of_crate("src/lib.rs", &read)).is_empty()
    };
    for import in [
        "use super::Root;",
        "use crate::{a::A, b::{c::{C}}};",
        "use crate::B;",
        "use crate::*; fn h() { g() }",
        "use crate::b::{self}; fn h() { vec![b::f()] }",
        "pub use crate::B; struct D { b: B }",
        "fn h() { D { ..crate::g() } }",
        "mod inner { use super::super::Root; }",
        "struct D { #[cfg(test)] x: u8, b: crate::B }",
    ] {
        assert!(has_cycle(import), "{import}");
    }
    for other in [
        "pub use crate::B;",
        "use crate::*; fn h(g: u8) { A.g() }",
        "/// [`crate::B`]\nstruct D;",
        "#[cfg(test)] mod tests { use crate::B; }",
        "#[cfg(test)] fn h() -> Result<A, A> { crate::g() }",
    ] {
        assert!(!has_cycle(other), "{other}");
    }
}

/// To break a cycle, move what one file takes from the other into a third.
#[test]
fn the_files_of_each_crate_import_each_other_without_cycles() {
    let mut roots = files(&[".rs"]);
    roots.retain(|f| {
        f.ends_with("/src/lib.rs") || f.ends_with("/src/main.rs") || f.contains("/src/bin/")
    });
    // The simulated world holds the archivers' pending calls, which are functions of that world.
    roots.retain(|root| root != "tests/sim/src/lib.rs");
    let found: Vec<_> = roots.iter().flat_map(|root| cycles(&imports(root))).collect();
    assert!(found.is_empty(), "these imports form cycles:\n{}", found.join("\n"));
}

#[test]
fn the_leaves_of_the_core_import_only_each_other() {
    let graph = imports("broker/core/src/lib.rs");
    let file = |name: &str| format!("broker/core/src/{name}");
    let leaves = ["features.rs", "hash.rs", "ids.rs", "limits.rs"].map(file);
    for leaf in &leaves {
        assert!(graph[leaf].iter().all(|f| leaves.contains(f)), "{leaf} imports {:?}", graph[leaf]);
    }
    // effects carry the writes to the store, the responses of the state machines, what repairs
    // read and send, and the brokers' reports
    let carried =
        ["machine/", "storage.rs", "repair/message.rs", "repair/reads.rs", "balance/report.rs"]
            .map(file);
    let is_allowed = |f: &&String| leaves.iter().chain(&carried).any(|start| f.starts_with(start));
    assert_eq!(graph[&file("effects.rs")].iter().find(|f| !is_allowed(f)), None);
}

/// Tasks of the engine act without a session, so the facade is above all of them.
#[test]
fn within_the_engine_only_the_facade_depends_on_the_broker() {
    let graph = imports("broker/engine/src/lib.rs");
    let broker = "broker/engine/src/facade/broker.rs";
    assert!(graph.contains_key(broker));
    let outside = graph.keys().filter(|file| !file.starts_with("broker/engine/src/facade/"));
    let above: Vec<_> =
        outside.filter(|file| reachable(&graph, file, |_| false).contains(broker)).collect();
    assert!(above.is_empty(), "{above:?}");
}

/// The compiler keeps these types out of reach of a `Broker`. This test keeps the server from
/// passing them to a listener.
#[test]
fn listeners_use_only_the_facade() {
    let internal = ["Engine", "Driver", "BrokerView", "PartitionReader", "Remote"];
    for file in files(&[".rs"]) {
        if ["broker/listeners/", "broker/push/", "broker/rpc/"].iter().any(|f| file.starts_with(f))
        {
            let code = code(&file).replace("Leader::Remote", ""); // a variant of the gateway
            assert_eq!(identifiers(&code).find(|name| internal.contains(name)), None, "{file}");
        }
    }
}

/// The proof of a forwarded call covers all objects, so it must follow the check of its sender.
#[test]
fn only_the_decoder_of_forwarded_calls_trusts_their_sender() {
    let mut users = files(&[".rs"]);
    users.retain(|file| file.starts_with("broker/") && !file.starts_with("broker/engine/"));
    users.retain(|file| identifiers(&code(file)).any(|name| name == "trust_forwarder"));
    assert_eq!(users, ["broker/rpc/src/forwarded.rs"]);
}

/// Returns the rows of the diagram in ARCHITECTURE.md: some crates, and the targets of their arrow.
fn diagram() -> Vec<(BTreeSet<String>, BTreeSet<String>)> {
    let crate_of_folder = |folder| match folder {
        "server" => "broker",
        "push" => "webhook",
        "backup" => "backup-file",
        "names" => "pattern",
        "logging" => "stderr",
        other => other,
    };

    let page = read("ARCHITECTURE.md");
    let (_, section) = page.split_once("### The broker").expect("the section of the diagram");
    let block = section.split("```").nth(1).and_then(|block| block.strip_prefix("text\n"));
    let rows = block.expect("a diagram").replace(",\n", ",").replace([' ', '─'], "");

    let crates = |list| str::split_terminator(list, ',').map(crate_of_folder).map(String::from);
    let parse = |row| {
        let (importers, imported) = str::split_once(row, '▶').unwrap_or((row, ""));
        (crates(importers).collect(), crates(imported).collect())
    };
    rows.lines().map(parse).collect()
}

#[test]
fn the_diagram_has_each_crate_of_the_broker_above_its_imports() {
    let graph = declared_imports("");
    let below = |name| reachable(&graph, name, |_| false);

    let mut lower_rows = below("broker");
    lower_rows.insert("broker");
    for (importers, arrow) in diagram() {
        for name in &importers {
            assert!(
                lower_rows.remove(name.as_str()),
                "{name} is listed twice, or is not a crate of the broker"
            );
        }

        for name in &importers {
            let indirect = BTreeSet::from_iter(graph[name].iter().flat_map(|other| below(other)));
            let direct = graph[name].iter().filter(|other| !indirect.contains(other.as_str()));
            assert_eq!(arrow, direct.cloned().collect(), "the arrow of {name}");

            let is_above = arrow.iter().all(|other| lower_rows.contains(other.as_str()));
            assert!(is_above, "{name} must be above its imports");
        }
    }
    assert!(lower_rows.is_empty(), "the diagram lacks {lower_rows:?}");
}

/// See `broker/rpc/macros` for the cost of `async_trait`.
#[test]
fn no_service_of_a_broker_uses_async_trait() {
    let mut users = files(&[".rs"]);
    users.retain(|file| file.starts_with("broker/"));
    users.retain(|file| identifiers(&code(file)).any(|name| name == "async_trait"));
    assert!(users.is_empty(), "use `weir_rpc::async_service` in {users:?}");
}
