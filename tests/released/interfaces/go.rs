//! The exported names of the Go client, which `go-names` reads from its source.

use crate::facts::{Facts, Mutation, Sources, check, folder};
use std::process::Command;

/// Users cannot import the first three, and `buf breaking` checks the generated package.
const OMITTED: [&str; 4] = ["_test.go", "/internal/", "/example/", "/weirv1/"];

fn names(sources: &Sources) -> Facts {
    let mut facts = Facts::default();
    for text in sources.values() {
        let source = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&source, text).unwrap();

        let mut go = Command::new("go");
        go.current_dir(folder().join("go-names"))
            .args(["run", "."])
            .stdin(source.reopen().unwrap());
        let lines = String::from_utf8(crate::output(&mut go)).unwrap();
        for (subject, fact) in lines.lines().filter_map(|line| line.split_once(' ')) {
            facts.add(subject, fact);
        }
    }
    facts
}

#[test]
fn the_go_client_keeps_its_exported_names() {
    let mut sources = crate::files("clients/go", ".go");
    sources.retain(|file, _| !OMITTED.iter().any(|part| file.contains(part)));
    let mutations = [
        Mutation { from: ") Publish(", to: ") publish(", reported: "Client.Publish: removed" },
        Mutation { from: "topic string", to: "topic []byte", reported: "Publish: no longer func" },
        Mutation { from: "Prefetch", to: "prefetch", reported: "weir.Prefetch: removed" },
    ];
    check("go", &sources, names, &mutations);
}
