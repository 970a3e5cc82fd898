//! The committed code matches the .proto file. `make generate` updates it.

use std::path::Path;
use tonic_prost_build::{Builder, configure};

#[test]
fn the_generated_code_is_current() {
    let files = ["weir/v1/weir.proto", "weir/v1/security.proto"];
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
    for (name, fresh) in [(&*file, code), ("descriptor.bin", descriptor)] {
        let path = root.join("src/gen").join(name);
        // Cargo compiles everything again that depends on a file with a new time of modification.
        if std::fs::read(&path).unwrap_or_default() != fresh {
            let may_write = std::env::var_os("WEIR_BLESS").is_some();
            assert!(may_write, "{} is stale: run `make generate`", path.display());
            std::fs::write(&path, fresh).unwrap();
        }
    }
}
