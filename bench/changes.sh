#!/bin/bash
# Counts the instructions of a change of the metadata among 500 and among 50,000 queues, and fails
# if the second count is more than twice the first. The argument is the path of weir-bench-paths.
set -euo pipefail
shopt -s inherit_errexit
program=${1:-target/release/weir-bench-paths}
times=200

count() {
  valgrind --tool=cachegrind --cache-sim=no --cachegrind-out-file=/dev/null "$program" "$@" 2>&1 |
    awk '/I +refs:/ { gsub(",", ""); print $NF }'
}

# The difference between two runs excludes the preparation.
each() {
  local with without
  with=$(count "$1" "$times" --queues "$2")
  without=$(count "$1" 0 --queues "$2")
  echo $(((with - without) / times))
}

status=0
for change in declare-queue delete-queue; do
  few=$(each "$change" 500)
  many=$(each "$change" 50000)
  echo "$change: $few instructions among 500 queues, $many among 50,000"
  ((many <= 2 * few)) || status=1
done
exit "$status"
