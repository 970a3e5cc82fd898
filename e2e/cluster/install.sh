#!/usr/bin/env bash
# Installs the programs of the end-to-end cluster from conda-forge into $1 (a cache outside the clone), unless they exist: Kubernetes,
# CoreDNS, Helm 3 and 4, grpcurl. Compiles cert-manager and a "pause" for pods.
# Versions are in the names of folders, so that a new version is installed.
set -euo pipefail
out=${1:?folder}
for conda in micromamba mamba conda ''; do command -v "$conda" >/dev/null && break; done
install() { # FOLDER PACKAGE=VERSION…
  [ ! -e "$out/$1/conda-meta/history" ] || return 0
  [ -n "$conda" ] || { echo "please install micromamba first (https://mamba.readthedocs.io), or set KUBECONFIG and WEIR_IMAGE"; exit 1; }
  echo "installing ${*:2}"
  rm -rf "${out:?}/$1"
  "$conda" create --quiet --yes --prefix "$out/$1" --override-channels --channel conda-forge "${@:2}" >&2
}
mkdir -p "$out"
install kubernetes-1.34.3 kubernetes-server=1.34.3 kubernetes-node=1.34.3 coredns=1.8.4
install clients-1.34.3 kubernetes-client=1.34.3 grpcurl=1.9.3
install helm-3.15.1 kubernetes-helm=3.15.1
install helm-4.2.0 kubernetes-helm=4.2.0
ln -sfn "$out"/kubernetes-1.34.3/bin/{kube-apiserver,kube-controller-manager,kube-scheduler,kubelet,kube-proxy,coredns} "$out"
ln -sfn "$out"/clients-1.34.3/bin/{kubectl,grpcurl} "$out"
ln -sfn "$out/helm-3.15.1/bin/helm" "$out/helm"
ln -sfn "$out/helm-4.2.0/bin/helm" "$out/helm4"
[ -x "$out/pause" ] || printf 'int pause(void); int main(void) { for (;;) pause(); }' | cc -static -O2 -x c -o "$out/pause" -

module=github.com/cert-manager/cert-manager version=v1.21.3 source=$(realpath "$(dirname "$0")")/cert-manager/main.go
folder=$out/cert-manager-$version-$(cksum < "$source" | cut -d' ' -f1)
if [ ! -x "$folder/controller" ]; then
  command -v go >/dev/null || { echo "please install Go 1.26 or newer first (https://go.dev)"; exit 1; }
  echo "compiling cert-manager, once: about 3 minutes"
  rm -rf "$folder"; mkdir -p "$folder/crds"; cp "$source" "$folder"; cd "$folder"
  printf 'module controller\ngo 1.26.0\nrequire %s %s\n' $module $version > go.mod
  # without optimization, which compiles faster
  CGO_ENABLED=0 go build -mod=mod -buildvcs=false -gcflags='all=-N -l -dwarf=false' -ldflags=-s -o built . 2> build.log || { cat build.log; exit 1; }
  cp "$(go list -m -f '{{.Dir}}' $module)"/deploy/crds/cert-manager.io_*.yaml crds
  mv built controller
fi
ln -sfn "$folder" "$out/cert-manager"
