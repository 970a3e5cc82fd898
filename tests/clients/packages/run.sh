#!/usr/bin/env bash
# Tests the client libraries with the program `weir` of WEIR_BIN_DIR. Arguments are passed to pytest.
#   run.sh                     the quick scenarios, the libraries' own tests, and that the generated code is current
#   LANGUAGES='go java' run.sh all scenarios with these of python, aio, go, java, node and rust
#   run.sh -m kills            publishes while KILLS (20) brokers are killed
#   run.sh -m outside          installs the libraries from their packages, and from the git URL REPOSITORY (this checkout)
# BUILD_PREFIX, such as `nice`, precedes each build; `true` skips them. RUST_PROGRAMS has the Rust driver.
set -euo pipefail
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../../harness/harness.sh"
drivers=$root/tests/clients/packages/driver
export CLIENT_PROGRAMS=$WEIR_CACHE/clients/programs PYTHONPATH+=:$root/clients/python
export RUST_PROGRAMS=${RUST_PROGRAMS:-${CARGO_TARGET_DIR:-$root/target}/debug}
read -ra prefix <<< "${BUILD_PREFIX:-}"
mkdir -p "$CLIENT_PROGRAMS"

quickly() { # FOLDER COMMAND ARGUMENT…: with the flags of .ci/lint, so that Go compiles gRPC once for both
  CGO_ENABLED=0 "${prefix[@]}" go -C "$1" "$2" -buildvcs=false -gcflags='all=-N -l -dwarf=false' "${@:3}"
}

selection='not outside and not kills'
[ -n "${LANGUAGES:-}" ] || selection+=' and not long'
export LANGUAGES=${LANGUAGES:-python aio go java node rust}
LANGUAGES=${LANGUAGES//,/ }
for language in $LANGUAGES; do
  case $language in
    python | aio) ;;
    go) quickly "$drivers" build -o "$CLIENT_PROGRAMS/" . weir.dev/client/example ;;
    java | node) "${prefix[@]}" "$drivers/$language/build.sh" "$CLIENT_PROGRAMS" ;;
    rust) [ -x "$RUST_PROGRAMS/driver-rust" ] || { echo "$RUST_PROGRAMS has no driver-rust; run make example-programs" >&2; exit 1; } ;;
    *) echo "there is no library for $language; the head of this script lists them" >&2; exit 1 ;;
  esac
done

if [ $# = 0 ]; then
  "$root/clients/generate.sh" --check
  for language in $LANGUAGES; do
    case $language in
      go) quickly "$root/clients/go" test -vet=off ./... ;;
      java) "$root/clients/java/test.sh" ;;
      node) npm --prefix "$root/clients/node" test ;;
    esac
  done
fi
run_pytest 'grpcio protobuf googleapis-common-protos opentelemetry-sdk' --timeout 0 --numprocesses 4 -m "$selection" "$@"
