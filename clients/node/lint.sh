#!/usr/bin/env bash
# Runs biome and tsc on the library, its examples, its scenario driver and its benchmark. Arguments, such as --write,
# are passed to biome.
set -euo pipefail
cd "$(dirname "$0")"
programs=(../../tests/clients/packages/driver/node ../../bench/clients/services/node)

git ls-files --cached --others --exclude-standard -- . ../../examples/services/node "${programs[@]}" |
  grep -E '\.(ts|m?js)$' | xargs biome check --error-on-warnings "$@"

out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
for program in "${programs[@]}"; do
  "$program/build.sh" "$out"
done
node_modules/.bin/tsc --project tsconfig.scripts.json
