#!/usr/bin/env bash
# Builds the library and this program, and writes OUT/bench-node.
set -euo pipefail
here=$(dirname "$0")
exec "$here/../../../../clients/node/build.sh" "$here" "${1:?usage: build.sh OUT}/bench-node"
