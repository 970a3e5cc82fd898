//! Reports a missing RocksDB with its remedy, before the linker reports it without one.

use std::path::Path;

fn main() {
    println!("cargo:rerun-if-env-changed=ROCKSDB_COMPILE");
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    let is_set = |name| std::env::var_os(name).is_some();
    let needed = is_set("CARGO_FEATURE_ROCKSDB") && !is_set("ROCKSDB_COMPILE");
    let Some(folder) = std::env::var_os("ROCKSDB_LIB_DIR").filter(|_| needed) else { return };
    let library = Path::new(&folder).join("librocksdb.a");
    println!("cargo:rerun-if-changed={}", library.display());
    if !library.exists() {
        println!("cargo:warning=RocksDB is not compiled yet: run `make rocksdb` once");
    }
}
