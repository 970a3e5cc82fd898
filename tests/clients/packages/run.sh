#!/usr/bin/env bash
# Tests the Python and Go clients with the program `weir` of WEIR_BIN_DIR. Arguments are passed to pytest.
#   run.sh              the quick tests, and that the generated code is current
#   run.sh -m outside   installs both clients from the git URL REPOSITORY, by default this checkout's last commit
#   run.sh -m plain     the examples in Java and Node
set -euo pipefail
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../../harness/harness.sh"
export GO_PROGRAMS=$WEIR_CACHE/clients/go-programs PYTHONPATH+=:$root/clients/python
quickly() { # FOLDER COMMAND ARGUMENT…: with the flags of .ci/lint, so that Go compiles gRPC once for both
  CGO_ENABLED=0 go -C "$1" "$2" -buildvcs=false -gcflags='all=-N -l -dwarf=false' "${@:3}"
}
if [ $# = 0 ]; then
  "$root/clients/generate.sh" --check
  quickly "$root/clients/go" test -vet=off .
fi
quickly "$root/tests/clients/packages/driver" build -o "$GO_PROGRAMS/" . weir.dev/client/example
quickly "$root/examples/services/go" build -o "$GO_PROGRAMS/" ./...
run_pytest 'grpcio protobuf googleapis-common-protos opentelemetry-sdk' --timeout 0 --numprocesses 4 \
  -m 'not outside and not plain' "$@"
