#!/usr/bin/env bash
# Records the data of a release with its programs: NAME.tar.xz, NAME.backup and NAME.json beside this script.
set -euo pipefail
usage='usage: record.sh FOLDER_OF_PROGRAMS NAME'
WEIR_BIN_DIR=$(realpath "${1:?$usage}")
name=${2:?$usage}
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../../harness/harness.sh"
python=$(harness python recorder 'confluent-kafka grpcio-tools pika')

"$python" -m grpc_tools.protoc -I "$root/proto/proto" -I "$root/broker/listeners/pubsub/proto" \
  --python_out="$work" --grpc_python_out="$work" weir/v1/weir.proto weir/v1/security.proto \
  weir/v1/transactions.proto pubsub.proto
PATH=$WEIR_BIN_DIR:$here:$PATH PYTHONPATH+=:$work "$python" "$here/record.py" "$name"
