#!/usr/bin/env bash
# Tests push, backups and the console of the program `weir` of WEIR_BIN_DIR with nginx. Arguments are passed to pytest.
set -euo pipefail
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../harness/harness.sh"
PATH+=:/usr/sbin:$WEIR_CACHE/tools/bin
for tool in nginx openssl curl weed; do
  command -v $tool >/dev/null || { echo "NOT TESTED: install $tool" >&2 && exit 1; }
done
run_pytest '' --timeout 300 "$@"
