#!/usr/bin/env bash
# Builds the benchmark of the Go clients as OUT/bench-go.
set -euo pipefail
out=$(realpath -m "${1:?usage: build.sh OUT}")
CGO_ENABLED=0 go -C "$(dirname "$0")" build -buildvcs=false -o "$out/bench-go" .
