#!/usr/bin/env bash
# Records an archive, and what a cluster must serve after restoring it: NAME.tar.xz and NAME.json beside this script.
set -euo pipefail
usage='usage: record-archive.sh FOLDER_OF_PROGRAMS NAME'
WEIR_BIN_DIR=$(realpath "${1:?$usage}")
name=${2:?$usage}
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../../harness/harness.sh"
PATH=$WEIR_BIN_DIR:$PATH
archive=$work/archive

# await FILTER ARGUMENT… waits until the filter accepts the JSON of a command of weir.
await() {
  for _ in {1..300}; do
    weir "${@:2}" -o json 2>/dev/null | jq -e "$1" >/dev/null && return
    sleep 0.2
  done
  echo "weir ${*:2} never prints $1" >&2
  return 1
}

# start VARIABLE=VALUE… starts the broker.
start() {
  exec 3< <(exec env "$@" weir serve --output=json --no-console --listen=127.0.0.1:0 --kafka=0 \
    --data="$work/data" --archive="$archive" --archive-interval=1s)
  servers=("$!")
  read -r -u 3 addresses
  WEIR_SERVER=$(jq -r '.brokers[0].client' <<<"$addresses")
  kafka=$(jq -r '.brokers[0].kafka' <<<"$addresses")
  export WEIR_SERVER
}

stop() {
  kill "${servers[0]}"
  tail --pid "${servers[0]}" --sleep-interval 0.1 -f /dev/null
}

# transact WORD commits one Kafka transaction, aborts another, and publishes after them.
transact() {
  echo "committed $1" | kcat -q -P -b "$kafka" -t orders -p 0 -X transactional.id=committed
  # kcat holds back the end of its input, and commits only when that is closed.
  exec 4> >(exec kcat -q -P -b "$kafka" -t orders -p 0 -X transactional.id=aborted 2>/dev/null)
  seq -f "aborted $1 %g" 500 >&4
  await '.assignment[0].highWatermark > '"$2" topic describe orders
  weir transaction rollback aborted --yes
  exec 4>&-
  weir publish orders --partition 0 "after $1"
}

end_of_orders() { weir topic describe orders -o json | jq '.assignment[0].highWatermark'; }

# Small segments first, so that there are enough for an index.
start WEIR_LOG=warn WEIR_TEST_SMALL_ARCHIVE=1
weir topic create orders --partitions 2
weir subscription create mail --topic orders --start earliest
transact segments 1
for number in {1..8}; do printf "$number%0200000d\n" 0 | weir publish orders --partition 0; done
await '.assignment[0] | .archivedOffset == .highWatermark' topic describe orders
weir group reset billing --topic orders --to latest
stop

# With the usual limits, these records are only in journals.
start WEIR_LOG=warn
transact journals $(($(end_of_orders) + 1))
weir consume --subscription mail --max 3 >/dev/null
weir publish orders --partition 1 "only in a journal"
weir publish orders --delay 3650d later
await ".timeMs > $(date +%s%3N) + 1000 and .exact" archive describe "$archive"

while read -r line; do
  bash -e -o pipefail -c "$line" | jq --slurp --arg run "$line" '{run: $run, prints: .}'
done <<'LINES' | jq --slurp '{restored: .}' >"$here/$name.json"
weir topic offsets orders -o json | jq '.[] | [.partition, .startOffset, .highWatermark]'
weir consume orders --until-end -o json | jq -s 'map([.partition, .offset, .value[:20], (.value | length)]) | sort | .[]'
weir subscription describe mail -o json | jq .backlog
weir scheduled list orders -o json | jq '.[] | [.value, .deliverAtMs]'
weir group describe billing -o json | jq '.partitions[] | [.partition, .offset]'
LINES

stop
weir archive verify "$archive"
tar -cJf "$here/$name.tar.xz" --owner=0 --group=0 -C "$work" archive
