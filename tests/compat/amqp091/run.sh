#!/usr/bin/env bash
# Runs the integration tests of amqp091-go against Weir, or with AGAINST=rabbitmq against RabbitMQ, and prints the
# outcome of each and the share that passes. An argument selects tests by a regular expression.
# See ../../clients/README.md.
set -euo pipefail
module=github.com/rabbitmq/amqp091-go@v1.17.0
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/harness/harness.sh
. "$here/../../harness/harness.sh"
# shellcheck source=tests/clients/amqp/server.sh
. "$here/../../clients/amqp/server.sh"

cd "$work"
source=$(go mod download -json $module | jq -r .Dir)
go -C "$source" test -vet=off -tags integration -ldflags=-s -c -o "$work/tests" .
start_server

run_one() {
  local output status=0
  output=$(env -u RABBITMQ_RABBITMQCTL_PATH "$work/tests" -test.v -test.run "^Test$1\$" -test.timeout 120s 2>&1) || status=$?
  grep -E '_test.go:[0-9]+: |^panic|unexpected goroutines' <<<"$output" | sed -n '$s/^ *//p'
  if grep -q "^--- SKIP: Test$1 " <<<"$output"; then return 3; fi
  return $((status != 0))
}
# One at a time, because tests share the names of queues.
grep -l '^//go:build integration' "$source"/*_test.go | xargs sed -n 's/^func Test\(\w*\)(t .*/\1/p' | grep -E "${1:-.}" | run_all "$here" 1
