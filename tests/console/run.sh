#!/usr/bin/env bash
# Tests the console of the program `weir` of WEIR_BIN_DIR in headless Chromium. Arguments are passed to pytest.
#   run.sh               the tests
#   run.sh -m pictures   takes the pictures in docs/images, after a minute of load
set -euo pipefail
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../harness/harness.sh"
PYTHONPATH+=:$root/clients/python
run_pytest 'playwright pillow grpcio protobuf googleapis-common-protos' --timeout 0 -m 'not pictures' "$@"
