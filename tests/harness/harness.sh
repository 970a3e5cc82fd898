# Gives a script the package weir_harness, and the folder `work`. That folder and the servers end with the script.
# shellcheck shell=bash
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
WEIR_BIN_DIR=$(realpath -m "${WEIR_BIN_DIR:-$root/target/release}")
WEIR_CACHE=$(realpath -m "${WEIR_CACHE:-$HOME/.cache/weir}")
export WEIR_BIN_DIR WEIR_CACHE PYTHONPATH=$root/tests/harness PYTHONDONTWRITEBYTECODE=1
work=$(mktemp -d)
servers=()

clean_up() {
  for pid in "${servers[@]}"; do kill "$pid" 2>/dev/null && tail --pid "$pid" --sleep-interval 0.1 -f /dev/null; done
  rm -rf "$work"
}
trap clean_up EXIT

harness() { python3 -m weir_harness "$@"; }

# serve SERVER starts a server of weir_harness/__main__.py, and exports its ports.
serve() {
  local ports
  exec 3< <(exec python3 -m weir_harness serve "$1" "$work")
  servers+=("$!")
  read -r -u 3 -a ports && export "${ports[@]}"
}

# run_pytest 'PACKAGE…' ARGUMENT… runs the tests in the script's folder, and sets `python` to their interpreter.
run_pytest() {
  local folder
  folder=$(cd "$(dirname "$0")" && pwd)
  python=$(harness python "pytest-${folder##*/}" "pytest pytest-timeout pytest-xdist $1")
  env --chdir "$folder" "$python" -m pytest --quiet -p no:cacheprovider --basetemp "$work/tests" "${@:2}"
}
