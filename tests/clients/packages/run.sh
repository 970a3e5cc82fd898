#!/usr/bin/env bash
# Tests the Python and Go clients with the program `weir` of WEIR_BIN_DIR. Arguments are passed to pytest.
#   run.sh              the quick tests, and that the generated code is current
#   run.sh -m outside   installs both clients from the git URL REPOSITORY, by default this checkout's last commit
#   run.sh -m plain     the examples in Java and Node
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
venv=$("$root/clients/venv.sh" test grpcio==1.76.0 protobuf==6.31.1 googleapis-common-protos==1.70.0 \
  pytest==8.4.2 pytest-xdist==3.8.0 opentelemetry-sdk==1.46.2)
WEIR_BIN_DIR=$(realpath "${WEIR_BIN_DIR:-$root/target/release}")
export WEIR_BIN_DIR GO_PROGRAMS=$HOME/.cache/weir/clients/go-programs PYTHONPATH=$root/clients/python PYTHONDONTWRITEBYTECODE=1
quickly() { # FOLDER COMMAND ARGUMENT…: with the flags of .ci/lint, so that Go compiles gRPC once for both
  CGO_ENABLED=0 go -C "$1" "$2" -buildvcs=false -gcflags='all=-N -l -dwarf=false' "${@:3}"
}
if [ $# = 0 ]; then
  "$root/clients/generate.sh" --check
  quickly "$root/clients/go" test -vet=off .
fi
quickly "$here/driver" build -o "$GO_PROGRAMS/" . weir.dev/client/example
quickly "$root/examples/services/go" build -o "$GO_PROGRAMS/" ./...
cd "$here"
exec "$venv/bin/python" -m pytest --quiet -p no:cacheprovider --numprocesses 4 -m 'not outside and not plain' "$@"
