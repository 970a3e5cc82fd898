//! The gRPC API `weir.v1`, which `buf breaking` compares with the descriptor set of each release.

use crate::facts::{Mutation, Sources, assert_kept, records};
use std::process::Command;
use tempfile::TempDir;

const ROOT: &str = "proto/proto/";
/// The strictest rules. They also keep messages in their files, which are modules in Python.
const RULES: &str = r#"{"version": "v2", "breaking": {"use": ["FILE"]}}"#;
/// Exit code of buf when it reports findings.
const FINDINGS: i32 = 100;

fn buf() -> Command {
    let path = weir_harness::cache_dir().join("tools/bin/buf");
    assert!(path.exists(), "buf is not installed: run `make buf`");
    Command::new(path)
}

fn module(sources: &Sources) -> TempDir {
    let module = tempfile::tempdir().unwrap();
    for (name, text) in sources {
        let file = module.path().join(name.strip_prefix(ROOT).unwrap());
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    module
}

#[test]
fn the_grpc_api_has_no_breaking_change() {
    let sources = crate::files(ROOT, ".proto");
    let records = records("weir.v1.binpb", || {
        let build = ["build", "--as-file-descriptor-set", "--exclude-source-info", "--output", "-"];
        crate::output(buf().args(build).current_dir(module(&sources).path()))
    });
    let breaks = |sources: &Sources| {
        let module = module(sources);
        let mut found = Vec::new();
        for record in &records {
            let mut buf = buf();
            buf.args(["breaking", "--config", RULES, "--against"]).arg(record);
            let ended = buf.current_dir(module.path()).output().unwrap();
            if !ended.status.success() {
                let text = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
                assert_eq!(ended.status.code(), Some(FINDINGS), "{text}");
                found.push(format!("buf: {text}"));
            }
        }
        found
    };
    let mutations = [
        Mutation { from: "rpc WhoAmI(", to: "rpc Who(", reported: "RPC \"WhoAmI\"" },
        Mutation { from: "string page_token =", to: "// ", reported: "name \"page_token\"" },
        Mutation { from: "uint64 topic_id", to: "string topic_id", reported: "changed type" },
    ];
    assert_kept(&sources, breaks, &mutations);
}
