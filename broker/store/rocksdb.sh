#!/usr/bin/env bash
# Compiles the RocksDB that the crate librocksdb-sys brings into the user's cache, unless it is there, and prints the folder of
# librocksdb.a. Unlike that crate's build.rs, it compiles many sources in one translation unit: their headers take far longer to
# parse than they do, so this needs a fraction of the time.
#   broker/store/rocksdb.sh optimized   the library of the shipped programs
#   broker/store/rocksdb.sh quick       the library of `make run` and of the tests, without optimization
#   broker/store/rocksdb.sh folder      compiles nothing, and prints the folder of the quick library
# ARCH (x86_64, aarch64) selects another processor than this machine's. CXX selects another compiler for this machine.
set -euo pipefail
cd "$(dirname "$0")/../.."
wanted=${1:?optimized, quick or folder} arch=${ARCH:-$(uname -m)}
version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/version = "\(.*\)"/\1/p}' Cargo.lock)
out=$(./.ci/cache-dir)/rocksdb-$version-crc
compiler=g++ optimization=-O3 together=16
# Nothing that Weir calls reaches these sources; the linker would name them.
omitted='util/build_version|test_util|tools|utilities/(agg_merge|backup|blob_db|cache_dump|checkpoint|convenience|copy_engine|debug|env_mirror'
omitted+='|fault_injection|leveldb|memory|option_change|persistent_cache|secondary_index|simulator|sorted_run|transactions/(?!snapshot))'
[ "$arch" = "$(uname -m)" ] || { out+=-$arch; compiler=$arch-linux-gnu-g++; unset CXX; }
if [ "$wanted" != optimized ]; then
  # Clang takes half the time of GCC for this. A test may end while the threads of its brokers close their stores, so RocksDB's
  # locks are not destroyed at the exit. The programs skip the exit handlers themselves.
  out+=-quick compiler="clang++ --target=$arch-linux-gnu -fno-c++-static-destructors" optimization=-O0 together=37
fi
echo "$out"
[ "$wanted" != folder ] || exit 0
mkdir -p "$out"
exec >&2 9> "$out/lock" && flock 9 # a second caller waits, and finds the library
[ ! -e "$out/librocksdb.a" ] || exit 0

echo "compiling RocksDB, once"
manifest=$(cargo metadata --locked --format-version 1 --filter-platform "$arch-unknown-linux-gnu" |
  grep -o '"manifest_path":"[^"]*/librocksdb-sys-[^"]*"' | head -1 | cut -d'"' -f4)
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
cd "$(dirname "$manifest")"
case $arch in # with the processor's own CRC-32C: without it, checksums of written data cost more than writing it
  x86_64) cpu="-msse4.2 -mpclmul" ;;
  aarch64) cpu=-march=armv8-a+crc+aes+crypto ;;
  *) cpu= ;;
esac
export CXX=${CXX:-$compiler} FLAGS="-I. -Irocksdb -Irocksdb/include -include cstdint -std=c++20 $optimization -fPIC -ffunction-sections -fdata-sections -w -Wfatal-errors $cpu
  -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
  -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT"
{ grep -vP "^($omitted)" rocksdb_lib_sources.txt | sed 's|^|rocksdb/|'; echo build_version.cc; } | split -l "$together" - "$work/unit-"
compile() { # one unit; where names of its sources collide, its halves
  local sources=$1
  sed 's|.*|#include "&"|' "$sources" > "$sources.cc"
  # shellcheck disable=SC2086 # flags are words
  if $CXX $FLAGS -c "$sources.cc" -o "$sources.o" 2> "$sources.log"; then
    echo "compiled $(wc -l < "$sources") sources of RocksDB"
  elif [ "$(wc -l < "$sources")" = 1 ]; then
    cat "$sources.log"; exit 255
  else
    split -n l/2 "$sources" "$sources-"
    compile "$sources-aa"; compile "$sources-ab"
  fi
}
export -f compile
printf '%s\n' "$work"/unit-* | xargs -P "$(nproc)" -I{} bash -c 'compile {}'
ar rcs "$out/librocksdb.a.tmp" "$work"/*.o
# Cargo runs build.rs again if the library is newer than the start of its last run.
touch --reference=Cargo.toml "$out/librocksdb.a.tmp"
mv "$out/librocksdb.a.tmp" "$out/librocksdb.a"
