#!/usr/bin/env bash
# Prints the crates from which the three programs are built, as a CycloneDX 1.5 bill of materials (https://cyclonedx.org).
# RocksDB and jemalloc appear as the crates that contain them. The libraries of the base image are not listed.
set -euo pipefail
cd "$(dirname "$0")/.."
cargo tree --locked -p weir-cli -p weir-broker -p weir-operator --edges normal,build --prefix none --format '{p}|{l}' |
  jq --null-input --raw-input --rawfile lock Cargo.lock '
    ([$lock | scan("name = \"(.+)\"\nversion = \"(.+)\"\nsource = .+\nchecksum = \"(.+)\"") | {key: "\(.[0]) \(.[1])", value: .[2]}]
      | from_entries) as $sums
    | [inputs | rtrimstr(" (*)") | capture("^(?<name>[^ ]+) v(?<version>[^ |]+)[^|]*[|](?<license>.*)")] | unique
    | {
        bomFormat: "CycloneDX", specVersion: "1.5", version: 1,
        metadata: {component: (.[] | select(.name == "weir-cli") | {type: "application", name: "weir", version})},
        components: map($sums["\(.name) \(.version)"] as $sum
          | {type: "library", name, version, licenses: [.license | select(. != "") | {expression: gsub(" */ *"; " OR ")}]}
          + if $sum then {purl: "pkg:cargo/\(.name)@\(.version | @uri)", hashes: [{alg: "SHA-256", content: $sum}]} else {} end)
      }'
