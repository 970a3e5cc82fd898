#!/usr/bin/env bash
# Tests the console of the program `weir` of WEIR_BIN_DIR in headless Chromium. Arguments are passed to pytest.
#   run.sh               the tests
#   run.sh -m pictures   takes the pictures in docs/images, after a minute of load
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
venv=$("$root/clients/venv.sh" console playwright==1.66.1 pytest==8.4.2 pillow==11.3.0 \
  grpcio==1.76.0 protobuf==6.31.1 googleapis-common-protos==1.70.0)
WEIR_BIN_DIR=$(realpath "${WEIR_BIN_DIR:-$root/target/release}")
export WEIR_BIN_DIR PYTHONPATH=$root/clients/python:$root/tests/clients/packages PYTHONDONTWRITEBYTECODE=1
cd "$here"
exec "$venv/bin/python" -m pytest --quiet -p no:cacheprovider -m 'not pictures' "$@"
