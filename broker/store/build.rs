//! Links the RocksDB that `rocksdb.sh` compiles once into the user's cache.

use std::env;
use std::process::{Command, Stdio};

/// Value of `ROCKSDB_LIB_DIR` in `.cargo/config.toml`. With any other, or none, the crate
/// `librocksdb-sys` finds or compiles the library itself.
const OURS: &str = "compiled-by-weir-store";

fn main() {
    println!("cargo:rerun-if-changed=rocksdb.sh");
    println!("cargo:rerun-if-env-changed=ROCKSDB_COMPILE");
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    let is = |name, wanted: &str| env::var(name).is_ok_and(|value| value == wanted);
    let is_set = |name| env::var_os(name).is_some();
    let is_ours = is("ROCKSDB_LIB_DIR", OURS) && !is_set("ROCKSDB_COMPILE");
    if !is_ours || !is_set("CARGO_FEATURE_ROCKSDB") {
        return;
    }
    assert!(
        is("CARGO_CFG_TARGET_OS", "linux"),
        "rocksdb.sh compiles RocksDB only for Linux; set ROCKSDB_COMPILE=1"
    );
    // Clippy links nothing. While the library is missing, Cargo runs this script for every build.
    let wanted = match (is_set("CLIPPY_ARGS"), is("PROFILE", "release")) {
        (_, true) => "optimized",
        (true, false) => "folder",
        (false, false) => "quick",
    };
    let mut script = Command::new("./rocksdb.sh");
    script.arg(wanted).env("ARCH", env::var("CARGO_CFG_TARGET_ARCH").expect("Cargo sets it"));
    let output = script.stderr(Stdio::inherit()).output().expect("rocksdb.sh needs bash");
    assert!(output.status.success(), "cannot compile RocksDB; `make deps` installs what it needs");
    let folder = String::from_utf8(output.stdout).expect("the cache's path is UTF-8");
    let folder = folder.trim_end();
    println!("cargo:rerun-if-changed={folder}/librocksdb.a");
    println!("cargo:rustc-link-search=native={folder}");
}
