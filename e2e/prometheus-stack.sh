#!/usr/bin/env bash
# Installs a part of kube-prometheus-stack into a cache outside the clone, unless it exists, and prints its folder.
#   prometheus-stack.sh CACHE chart     the chart with its resource definitions, without the chart of Grafana
#   prometheus-stack.sh CACHE images    operator.tar (stack/operator:1, with the config reloader) and prometheus.tar (stack/prometheus:1)
set -euo pipefail
mkdir -p "${1:?folder}"; cache=$(realpath "$1") root=$(cd "$(dirname "$0")/.." && pwd)
charts=v0.0.0-20260828105119-ed5d7d9b5933 # has kube-prometheus-stack 88.6.1
operator=v0.92.1
prometheus=2.34.0 # Debian's newer one cannot discover pods
command -v go >/dev/null || { echo "please install Go 1.26 or newer first (https://go.dev)" >&2; exit 1; }
work=$(mktemp -d -p "$cache"); trap 'rm -rf "$work"' EXIT
cd "$work"; mkdir out

chart() {
  local module=github.com/prometheus-community/helm-charts@$charts all
  go mod download "$module"
  all=$(go env GOMODCACHE)/$module/charts
  cp -rT --no-preserve=mode "$all/kube-prometheus-stack" out
  cp -r --no-preserve=mode "$all"/{kube-state-metrics,prometheus-node-exporter} out/charts
  sed -i '/^  - name: grafana$/,$d' out/Chart.yaml # that chart is published elsewhere
}

images() {
  local module=github.com/prometheus-operator/prometheus-operator conda
  echo "compiling the Prometheus operator, once: up to 10 minutes"
  mkdir -p operator/bin prometheus/bin
  printf 'module stack\ngo 1.26.0\nrequire %s %s\n' $module $operator > go.mod
  # without optimization, which compiles faster
  CGO_ENABLED=0 go build -mod=mod -buildvcs=false -gcflags='all=-N -l -dwarf=false' -ldflags=-s -o operator/bin \
    $module/cmd/operator $module/cmd/prometheus-config-reloader 2> build.log || { cat build.log; exit 1; }
  for conda in micromamba mamba conda; do command -v "$conda" >/dev/null && break; done
  "$conda" create --quiet --yes --prefix "$work/conda" --override-channels --channel conda-forge prometheus=$prometheus
  cp conda/bin/prometheus prometheus/bin
  for name in operator prometheus; do "$root/packaging/archive.sh" $name stack/$name:1 "$work/out/$name.tar" 65534:65534 /bin/$name; done
}

case ${2:-} in
  chart) folder=$cache/prometheus-stack-chart-$charts ;;
  images) folder=$cache/prometheus-stack-images-$operator-$prometheus ;;
  *) echo "usage: $0 CACHE chart|images" >&2; exit 2 ;;
esac
if [ ! -d "$folder" ]; then "$2" >&2; mv -T out "$folder"; fi
echo "$folder"
