#!/usr/bin/env bash
# Records the data of a release with its programs: NAME.tar.xz, NAME.backup and NAME.json beside this script.
set -euo pipefail
usage='usage: record.sh FOLDER_OF_PROGRAMS NAME'
programs=$(realpath "${1:?$usage}")
name=${2:?$usage}
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
tools=$HOME/.cache/weir/recorder
[ -x "$tools/bin/pip" ] || python3 -m venv "$tools"
"$tools/bin/pip" install -q --disable-pip-version-check -r "$here/requirements.txt"

stubs=$(mktemp -d)
trap 'rm -r "$stubs"' EXIT
"$tools/bin/python" -m grpc_tools.protoc -I "$root/proto/proto" -I "$root/broker/listeners/pubsub/proto" \
  --python_out="$stubs" --grpc_python_out="$stubs" weir/v1/weir.proto weir/v1/security.proto \
  weir/v1/transactions.proto pubsub.proto
PATH=$programs:$here:$PATH PYTHONPATH=$stubs "$tools/bin/python" -B "$here/record.py" "$name"
