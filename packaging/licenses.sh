#!/usr/bin/env bash
# Writes the licences of everything that is compiled into the three programs into the folder OUT. Needs cargo-about and jq.
#   packaging/licenses.sh OUT
set -euo pipefail
mkdir -p "${1:?OUT}"
out=$(realpath "$1")
cd "$(dirname "$0")/.."
cp LICENSE NOTICE "$out"
cp "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$out/rust-standard-library.html"
metadata=$(cargo metadata --locked --format-version 1) # also downloads the crates
about() { # FOLDER-OF-A-CRATE OUT
  cargo about generate --frozen --fail --config packaging/about.toml --manifest-path "$1/Cargo.toml" --output-file "$out/$2" packaging/about.hbs
}
about cli crates-of-weir-and-weir-broker.txt
about operator crates-of-weir-operator.txt
# The licence of a crate does not cover the libraries and tables of others that it contains.
while read -r crate file name; do
  manifest=$(jq -er --arg crate "$crate" '.packages[] | select(.name == $crate) | .manifest_path' <<< "$metadata")
  cp "$(dirname "$manifest")/$file" "$out/$name"
done << LIBRARIES
librocksdb-sys rocksdb/LICENSE.Apache rocksdb.txt
librocksdb-sys rocksdb/LICENSE.leveldb leveldb.txt
tikv-jemalloc-sys jemalloc/COPYING jemalloc.txt
lz4-sys liblz4/lib/LICENSE lz4.txt
zstd-sys zstd/LICENSE zstd.txt
ring LICENSE-BoringSSL boringssl.txt
ring third_party/fiat/LICENSE fiat-crypto.txt
ring src/polyfill/once_cell/LICENSE-MIT once-cell.txt
regex-syntax src/unicode_tables/LICENSE-UNICODE unicode.txt
tracing-core src/spin/LICENSE spin.txt
LIBRARIES
# RocksDB has its own copy of xxHash, whose licence is only in the source.
rocksdb=$(jq -er '.packages[] | select(.name == "librocksdb-sys") | .manifest_path' <<< "$metadata")
sed -n '/Copyright (C) .* Yann Collet/,/SUCH DAMAGE/{p;/SUCH DAMAGE/q}' "$(dirname "$rocksdb")/rocksdb/util/xxhash.h" > "$out/xxhash.txt"
[ -s "$out/xxhash.txt" ] || { echo "the licence of xxHash was not found in RocksDB's util/xxhash.h" >&2; exit 1; }
