#!/usr/bin/env bash
# Compiles the library into dist, unless that is current. With arguments, it also compiles the TypeScript program in
# FOLDER, and writes an EXECUTABLE that runs it.
#   clients/node/build.sh [FOLDER EXECUTABLE]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
exec {lock}< "$here"
flock "$lock"

if_changed() { # STAMP COMMAND INPUT…
  local sum
  sum=$(find "${@:3}" -type f ! -name generated.ts -print0 | sort -z | xargs -0 cat | sha256sum)
  [ ! -f "$1" ] || [ "$(cat "$1")" != "$sum" ] || return 0
  "$2" >&2
  echo "$sum" > "$1"
}
install_library() { npm ci --loglevel=error --ignore-scripts --include=dev; }
install_program() { npm install --loglevel=error --ignore-scripts --no-package-lock --no-audit --no-fund; }
compile_library() { rm -rf dist && npm run --silent build; }
compile_program() { "$here/node_modules/.bin/tsc"; }

(
  cd "$here"
  if_changed node_modules/.stamp install_library package-lock.json
  if_changed dist/.stamp compile_library src generate.mjs tsconfig.json package-lock.json ../../proto/proto/weir
)
[ $# -gt 0 ] || exit 0

executable=$(realpath --canonicalize-missing "${2:?usage: build.sh [FOLDER EXECUTABLE]}")
cd "$1"
if_changed node_modules/.stamp install_program package.json
if_changed dist/.stamp compile_program ./*.ts tsconfig.json "$here/dist/.stamp"
mkdir -p "$(dirname "$executable")"
printf '#!/usr/bin/env bash\nexec node %q "$@"\n' "$PWD/dist/main.js" > "$executable"
chmod +x "$executable"
