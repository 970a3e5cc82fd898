#!/usr/bin/env bash
# Runs the tests of e2e/tests/install.rs with the release in the folder DIST, each on a local cluster of its own. This script prepares
# what a user would bring: the images of the example services, and a registry's certificate that the nodes and the tools trust.
#   e2e/from-dist.sh DIST     ONLY=NAME selects one test
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
WEIR_DIST=$(realpath "${1:?DIST}") WEIR_E2E_PREPARED=$(mktemp -d)
trap 'rm -rf "$WEIR_E2E_PREPARED"' EXIT
[ -f "$WEIR_DIST/SHA256SUMS" ] || { echo "$1 has no release; run make dist first"; exit 1; }
export WEIR_DIST WEIR_E2E_PREPARED WEIR_E2E_REGISTRY=10.200.0.1:5000 # the first node of cluster/up.sh
cd "$WEIR_E2E_PREPARED"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=registry \
  -addext "subjectAltName=IP:${WEIR_E2E_REGISTRY%:*}" -keyout registry.key -out registry.crt 2> /dev/null
cat "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" registry.crt > trusted.crt
[ "${ONLY:-}" = the_manual ] ||
  CARGO_TARGET_DIR=$("$here/../.ci/cache-dir")/clients/rust-outside "$here/../examples/services/images.sh" "$WEIR_DIST" "$PWD/images"
for test in ${ONLY:-the_readme the_manual}; do
  SSL_CERT_FILE=$PWD/trusted.crt PRELOAD=no SUITE=install ONLY=$test "$here/run.sh"
done
