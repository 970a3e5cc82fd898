#!/usr/bin/env bash
# Installs Python packages into an environment in the user's cache, unless they are there, and prints its path.
#   clients/venv.sh NAME REQUIREMENT…
set -euo pipefail
venv=$("$(dirname "$0")/../.ci/cache-dir")/clients/venv-${1:?NAME}
shift
mkdir -p "$(dirname "$venv")"
exec 9> "$venv.lock"
flock 9
if [ "$(cat "$venv/installed" 2> /dev/null)" != "$*" ]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check "$@" >&2
  echo "$*" > "$venv/installed"
fi
echo "$venv"
