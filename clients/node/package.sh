#!/usr/bin/env bash
# Writes the npm package, weir-client-VERSION.tgz.
#   clients/node/package.sh OUT
set -euo pipefail
mkdir -p "${1:?usage: package.sh OUT}"
out=$(realpath "$1")
cd "$(dirname "$0")"
./build.sh
chmod a+r "$out/$(npm pack --loglevel=error --ignore-scripts --pack-destination "$out")"
