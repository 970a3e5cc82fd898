# Gives a script the package weir_harness, and the folder `work`. That folder and the servers end with the script.
# shellcheck shell=bash
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
WEIR_BIN_DIR=$(realpath -m "${WEIR_BIN_DIR:-$root/target/debug}")
WEIR_CACHE=$("$root/.ci/cache-dir")
export WEIR_BIN_DIR WEIR_CACHE PYTHONPATH=$root/tests/harness PYTHONDONTWRITEBYTECODE=1
unset WEIR_CONTEXT # it would replace the addresses of the test's brokers
work=$(mktemp -d)
servers=()

clean_up() {
  for pid in "${servers[@]}"; do kill "$pid" 2>/dev/null && tail --pid "$pid" --sleep-interval 0.1 -f /dev/null; done
  rm -rf "$work"
}
trap clean_up EXIT

harness() { python3 -m weir_harness "$@"; }

# serve SERVER FLAG… starts a server of weir_harness/__main__.py, and exports its ports.
serve() {
  local ports
  exec 3< <(exec python3 -m weir_harness serve "$1" "$work" "${@:2}")
  servers+=("$!")
  read -r -u 3 -a ports && export "${ports[@]}"
}

# run_all FOLDER PARALLEL runs another project's tests, and compares their results with FOLDER/exceptions.txt. Each input
# line has a test's name and further arguments for the script's function `run_one`. That function prints a message, and
# returns 0 if the test passes, or 3 if the test does not apply.
run_all() {
  export -f run_one
  export work
  TMPDIR=$work harness compat "$1/exceptions.txt" "$2"
}

# run_pytest 'PACKAGE…' ARGUMENT… runs the tests in the script's folder, and sets `python` to their interpreter.
run_pytest() {
  local folder
  folder=$(cd "$(dirname "$0")" && pwd)
  python=$(harness python "pytest-${folder##*/}" "pytest pytest-timeout pytest-xdist $1")
  env --chdir "$folder" "$python" -m pytest --quiet -p no:cacheprovider --basetemp "$work/tests" "${@:2}"
}
