//! The committed code matches the .proto file. `make generate` updates it.

use std::path::Path;
use tonic_prost_build::{Builder, configure};

#[test]
fn the_generated_code_is_current() {
    let files = [
        "weir/v1/weir.proto",
        "weir/v1/security.proto",
        "weir/v1/backup.proto",
        "weir/v1/transactions.proto",
        "weir/v1/balancing.proto",
    ];
    check(
        ".".as_ref(),
        &files,
        "weir.v1",
        configure()
            .skip_debug([".weir.v1.PushHeader", ".weir.v1.ScramVerifier"])
            .skip_debug([".weir.v1.SaslRequest", ".weir.v1.SaslResponse"]),
    );
    foreign("pubsub", "google.pubsub.v1");
    foreign("rocketmq", "apache.rocketmq.v2");
    check("../broker/peer".as_ref(), &["peer.proto"], "weir.peer", configure());
}

/// Checks the servers of a listener for the API of another system. They are generated here, because
/// the listener does not compile without them.
fn foreign(listener: &str, package: &str) {
    let root = Path::new("../broker/listeners").join(listener);
    check(
        &root,
        &[&format!("{listener}.proto")],
        package,
        configure().build_client(false).btree_map(".apache"),
    );
}

fn check(root: &Path, files: &[&str], package: &str, builder: Builder) {
    let out = tempfile::tempdir().unwrap();
    let set = protox::compile(files, [root.join("proto")]).expect("the .proto compiles");
    let descriptor = prost::Message::encode_to_vec(&set);
    builder.bytes(".").out_dir(out.path()).compile_fds(set).expect("code is generated");
    let file = format!("{package}.rs");
    let code = std::fs::read(out.path().join(&file)).unwrap();
    compare(&root.join("src/gen").join(file), &code);
    compare(&root.join("src/gen/descriptor.bin"), &descriptor);
}

fn compare(path: &Path, fresh: &[u8]) {
    // Cargo compiles everything again that depends on a file with a new time of modification.
    if std::fs::read(path).unwrap_or_default() != fresh {
        let may_write = std::env::var_os("WEIR_BLESS").is_some();
        assert!(may_write, "{} is stale: run `make generate`", path.display());
        std::fs::write(path, fresh).unwrap();
    }
}

/// Generates the method of each spec that lists its numeric fields, also those of nested messages.
#[test]
fn the_lists_of_numbers_are_current() {
    let set = protox::compile(["weir/v1/weir.proto"], ["proto"]).expect("the .proto compiles");
    let mut code =
        "//! The numeric fields of the specs. `make generate` writes this file.\n".to_owned();
    for spec in ["TopicSpec", "SubscriptionSpec"] {
        let mut rows = Vec::new();
        let mut open = vec![(spec, String::new(), "Some(self)".to_owned())];
        while let Some((name, prefix, at)) = open.pop() {
            let mut messages = set.file.iter().flat_map(|file| &file.message_type);
            let fields = &messages.find(|message| message.name() == name).unwrap().field;
            for field in fields.iter().filter(|f| f.label().as_str_name() != "LABEL_REPEATED") {
                let (name, kind) = (field.name(), field.r#type().as_str_name());
                if kind == "TYPE_MESSAGE" {
                    let nested = field.type_name().trim_start_matches(".weir.v1.");
                    let at = format!("{at}.and_then(|m| m.{name}.as_ref())");
                    open.push((nested, format!("{prefix}{name}."), at));
                } else if !["TYPE_BOOL", "TYPE_BYTES", "TYPE_ENUM", "TYPE_STRING"].contains(&kind) {
                    let get = if field.proto3_optional() { "and_then" } else { "map" };
                    let value = format!("{at}.{get}(|m| m.{name}).map(u64::from)");
                    rows.push(format!("        (\"{prefix}{name}\", {value}),\n"));
                }
            }
        }
        let (count, rows) = (rows.len(), rows.concat());
        code += &format!(
            "\nimpl crate::v1::{spec} {{\n    \
             pub(crate) fn numbers(&self) -> [(&'static str, Option<u64>); {count}] {{[\n\
             {rows}    ]}}\n}}\n"
        );
    }
    compare("src/gen/numbers.rs".as_ref(), code.as_bytes());
}
