#!/usr/bin/env bash
# Writes the client and the crates that it depends on as an archive of a Cargo workspace.
#   clients/rust/package.sh OUT
set -euo pipefail
out=$(realpath "${1:?usage: package.sh OUT}")
cd -P "$(dirname "$0")/../.."
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
package=$work/weir-client-rust

crates=$(cargo tree --locked --package weir-client --edges normal --prefix none | sed -n "s|.* ($PWD/\([^)]*\)).*|\1|p" | sort -u)
for crate in $crates; do
  mkdir -p "$package/$crate"
  cp -r "$crate/src" "$package/$crate"
  # The tests need the brokers' crates.
  awk '/^\[/ { is_kept = !/dev-dependencies|\[\[test/ } is_kept' "$crate/Cargo.toml" > "$package/$crate/Cargo.toml"
done
sed '/^members = \[/,/^]/c members = ["clients/rust"]' Cargo.toml | sed '/^#/d; /^\[profile/,$d' > "$package/Cargo.toml"
cp LICENSE NOTICE "$package"
tar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -C "$work" -czf "$out/weir-client-rust-$version.tar.gz" weir-client-rust
