#!/usr/bin/env bash
# Starts brokers and runs the stories one after the other. `make examples` calls it; arguments select stories.
# QUICK_DIR has their programs. With PYTHON, an interpreter that has the package of `make stubs`, it runs those in python/.
set -euo pipefail
cd "$(dirname "$0")"
bin=${WEIR_BIN_DIR:-../../target/debug}
data=$(mktemp -d) brokers=${BROKERS:-3}
WEIR_LOG=${WEIR_LOG:-warn} "$bin/weir" serve --brokers "$brokers" --listen 127.0.0.1:0 --manifests manifests --data "$data" -o json > "$data/said" &
server=$!
trap 'kill $server 2>/dev/null || true; wait $server 2>/dev/null || true; rm -rf "$data"' EXIT
for _ in $(seq 300); do [ -s "$data/said" ] && break; kill -0 $server || exit 1; sleep 0.1; done
WEIR_SERVER=$(grep -o '"client":"[^"]*"' "$data/said" | cut -d'"' -f4 | paste -sd,)
export WEIR_SERVER
unset WEIR_CONTEXT # it would replace these addresses
for _ in $(seq 300); do [ "$("$bin/weir" subscription list | grep -c default/)" -ge 8 ] && break; sleep 0.1; done
stories="decoupling peak_shaving distribution completion registration"
[ -n "${PYTHON:-}" ] || stories+=" checkout"
for story in ${*:-$stories}; do
  printf '\n\033[1m%s\033[0m\n' "$story"
  program=("${QUICK_DIR:-../../target/debug}/$story")
  [ -z "${PYTHON:-}" ] || program=("$PYTHON" -B "python/$story.py")
  "${program[@]}" || { echo "$story failed"; exit 1; }
done
printf '\nall stories succeeded\n'
