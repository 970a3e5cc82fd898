#!/usr/bin/env bash
# Uses Weir from outside the checkout, with the README's commands as they are printed: each part installs from the git repository
# $REPOSITORY (by default the commits of this checkout), publishes and consumes. Brokers are those of $WEIR_BIN_DIR/weir, unless the
# part builds one.
#   tests/outside/run.sh [PART…]
#     python     pip installs the client for the README's program
#     client     cargo install without the broker, and without a C++ compiler
#     broker     cargo install with the broker
#     laptop     make run in a new clone; needs the port 7420
set -euo pipefail
checkout=$(cd "$(dirname "$0")/../.." && pwd)
export REPOSITORY=${REPOSITORY:-file://$checkout}
WEIR_BIN_DIR=$(realpath -m "${WEIR_BIN_DIR:-$checkout/target/debug}")
export WEIR_BIN_DIR
work=$(mktemp -d) groups=()
# The parts share their dependencies, and must not replace the programs in $WEIR_BIN_DIR. `make build` covers optimization.
export CARGO_TARGET_DIR=$work/target CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_DEBUG=false
stop() {
  for group in "${groups[@]}"; do kill -- "-$group" 2> /dev/null || true; done
  wait
  groups=()
}
trap 'stop; rm -rf "$work"' EXIT
fail() { echo "tests/outside/run.sh: $*" >&2; exit 1; }

printed() { # HEADING LANGUAGE: prints the README's block of that language below that heading
  sed -n "/^## $1\$/,/^## /p" "$checkout/README.md" | sed -n "/^\`\`\`$2\$/,/^\`\`\`\$/{/^\`\`\`/!p}" | grep .
}
start() { # LOG TEXT SECONDS COMMAND…: starts a process group, and waits until its output has the text
  setsid "${@:4}" > "$1" 2>&1 < /dev/null &
  groups+=($!)
  local end=$((SECONDS + $3))
  until grep -qsF -- "$2" "$1"; do
    if ! kill -0 $! 2> /dev/null || [ $SECONDS -gt $end ]; then fail "${*:4} did not print '$2': $(cat "$1")"; fi
    sleep 0.2
  done
}
serve() { # WEIR
  start serve.log '"brokers"' 120 "$1" serve -o json --listen 127.0.0.1:0 --data data --manifests "$checkout/examples"
  WEIR_SERVER=$(grep '^{.*"brokers"' serve.log | jq -r '.brokers[0].client')
  export WEIR_SERVER
  unset WEIR_CONTEXT
  for _ in $(seq 600); do "$1" subscription describe mail > /dev/null 2>&1 && return; sleep 0.2; done
  fail "the subscription mail was not created"
}
consumes() { # WEIR VALUE
  [ "$(timeout 120 "$1" consume --subscription mail --max 1 -o raw)" = "$2" ] || fail "$1 did not consume '$2'"
}
install() { # GREP-ARGUMENT…: runs the README's line with cargo install that they select
  local line; line=$(printed 'Install the command line' sh | grep "$@")
  CARGO_INSTALL_ROOT=$PWD bash -exc "$line"
}

part_python() {
  python3 -m venv venv
  venv/bin/pip install --quiet --disable-pip-version-check "git+$REPOSITORY#subdirectory=clients/python"
  printed 'Connect a service' python > shop.py
  serve "$WEIR_BIN_DIR/weir"
  sed -n '/^## Connect a service$/,/^## /p' "$checkout/README.md" | sed -n '/^apiVersion:/,/^spec:/p; /^---$/p' |
    "$WEIR_BIN_DIR/weir" apply -f -
  start shop.log alice 120 venv/bin/python -u shop.py
  grep -qx "b'alice'" shop.log || fail "$(cat shop.log)"
}
part_client() {
  CXX=false install -e --no-default-features
  ! bin/weir serve --brokers 3 2> said || fail "weir serve succeeded without the broker"
  grep -qF 'built without the broker' said || fail "$(cat said)"
  serve "$WEIR_BIN_DIR/weir"
  echo hello | bin/weir publish orders
  consumes bin/weir hello
}
part_broker() {
  install -v -e --no-default-features
  serve bin/weir
  echo hello | bin/weir publish orders
  consumes bin/weir hello
}
part_laptop() {
  ! (: < /dev/tcp/127.0.0.1/7420) 2> /dev/null || fail "the port 7420 is in use; stop that broker first"
  git clone --quiet "$REPOSITORY" .
  local run publish
  run=$(printed 'Try it on a laptop' sh | grep '^make run')
  publish=$(grep -o 'echo hello | target/[^`]*' "$checkout/README.md")
  start run.log 'It keeps serving' 7200 env -u CARGO_TARGET_DIR -u WEIR_BIN_DIR -u MAKEFLAGS bash -c "$run"
  bash -exc "$publish"
  consumes target/debug/weir hello
}

parts=("$@")
[ $# != 0 ] || parts=(python client broker laptop)
for part in "${parts[@]}"; do
  declare -F "part_$part" > /dev/null || fail "there is no part $part; the head of this script lists them"
done
for part in "${parts[@]}"; do
  cd "$(mktemp -d -p "$work")"
  unset WEIR_SERVER
  "part_$part"
  stop
  echo "passed: $part"
done
