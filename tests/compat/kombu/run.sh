#!/usr/bin/env bash
# Runs kombu's integration tests of py-amqp against Weir, or with AGAINST=rabbitmq against RabbitMQ, and prints the
# outcome of each and the share that passes. An argument selects tests by a regular expression.
# See ../../clients/README.md.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/harness/harness.sh
. "$here/../../harness/harness.sh"
# shellcheck source=tests/clients/amqp/server.sh
. "$here/../../clients/amqp/server.sh"

python=$(harness python kombu 'kombu amqp pytest')
version=$("$python" -c 'import kombu; print(kombu.__version__)')
# Only the source archive has the tests.
archive=$WEIR_CACHE/compat/kombu-$version.tar.gz
[ -f "$archive" ] || "$python" -m pip download --quiet --disable-pip-version-check --no-deps --no-binary kombu \
  --dest "$(dirname "$archive")" "kombu==$version" >&2
cd "$work"
tar -xf "$archive" --strip-components 1 "kombu-$version/t" "kombu-$version/setup.cfg"
cp "$here/closed_port.py" .
start_server
export python RABBITMQ_HOST=127.0.0.1 RABBITMQ_5672_TCP=$AMQP_PORT file=t/integration/test_py_amqp.py

# The plugin that would repeat the tests marked as flaky is not installed.
run_one() {
  local output status=0
  output=$(timeout 120 "$python" -m pytest --quiet -p closed_port --tb=short "$file::test_PyAMQP${1/\//::test_}" 2>&1) || status=$?
  [ $status != 124 ] || { echo "it has not ended" && return 1; }
  sed -n 's/^E  *//p' <<<"$output" | head -1
  if grep -q '^1 skipped' <<<"$output"; then echo "the test omits itself" && return 3; fi
  return $((status != 0))
}
# One at a time, because tests share the names of queues.
"$python" -m pytest --quiet --collect-only "$file" | sed -n "s|^$file::test_PyAMQP\(.*\)::test_|\1/|p" |
  grep -E "${1:-.}" | run_all "$here" 1
