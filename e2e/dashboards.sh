#!/usr/bin/env bash
# Checks the dashboards with Grafana's own packages: their fields against the types of @grafana/schema, and their units and
# colours with @grafana/data. $1 is a cache outside the clone, $2 the values of a healthy cluster from tests/dashboards.rs.
set -euo pipefail
cache=${1:?folder}/grafana-13.2.3; values=$(realpath "${2:?values}"); root=$(cd "$(dirname "$0")/.." && pwd)
command -v npm >/dev/null || { echo "checking the dashboards with Grafana's packages needs npm (Node.js 20 or newer)"; exit 1; }
mkdir -p "$cache"; cd "$cache"
if [ ! -e installed ]; then
  npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @grafana/{schema,data}@13.2.3 typescript@5.9.3 jsdom@26.1.0
  touch installed
fi
work=$(mktemp -d -p .); trap 'rm -rf "$work"' EXIT
types=../node_modules/@grafana/schema/dist/types/raw
for board in "$root"/charts/weir/dashboards/*.json; do
  {
    cat <<EOD
import type { Dashboard } from "$types/dashboard/x/types.gen";
import type * as stat from "$types/composable/stat/panelcfg/x/types.gen";
import type * as timeseries from "$types/composable/timeseries/panelcfg/x/types.gen";
// enums as the strings they stand for in JSON
type Plain<T> = T extends string ? \`\${T}\` : T extends (infer U)[] ? Plain<U>[] : T extends object ? { [K in keyof T]: Plain<T[K]> } : T;
// a panel has defaults for the options that are left out
type Some<T> = T extends unknown[] ? T : T extends object ? { [K in keyof T]?: Some<T[K]> } : T;
export const board: Plain<Dashboard> = $(cat "$board");
EOD
    jq -r '.panels[] | .panels[]? // . | "export const options\(.id): Some<Plain<\(.type).Options>> = \(.options);",
      (select(.fieldConfig.defaults.custom) | "export const custom\(.id): Plain<\(.type).FieldConfig> = \(.fieldConfig.defaults.custom);")' "$board"
  } > "$work/$(basename "$board" .json).ts"
done
node_modules/.bin/tsc --noEmit --strict --skipLibCheck --moduleResolution bundler --module esnext --target es2022 "$work"/*.ts
NODE_PATH=$PWD/node_modules node "$root/e2e/dashboards.cjs" "$values"
