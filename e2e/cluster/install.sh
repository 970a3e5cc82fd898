#!/usr/bin/env bash
# Installs the programs of the end-to-end cluster from conda-forge into a cache outside the clone, unless they exist: Kubernetes
# in the version $KUBERNETES, CoreDNS, Helm 3 and 4, grpcurl. Compiles kube-router's firewall, a "pause" for pods, and for
# SUITE=cert_manager that program.
#   install.sh CACHE [BIN]    BIN gets a link to each program; the default is CACHE
# Versions are in the names of folders, so that a new version is installed.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
out=${1:?folder} bin=${2:-$1} kubernetes=${KUBERNETES:-1.34.3}
for conda in micromamba mamba conda ''; do command -v "$conda" >/dev/null && break; done
install() { # FOLDER PACKAGE=VERSION…
  [ ! -e "$out/$1/installed" ] || return 0
  [ -n "$conda" ] || { echo "please install micromamba first (https://mamba.readthedocs.io), or set KUBECONFIG and WEIR_IMAGE"; exit 1; }
  echo "installing ${*:2}"
  rm -rf "${out:?}/$1"
  "$conda" create --quiet --yes --prefix "$out/$1" --override-channels --channel conda-forge "${@:2}" >&2
  touch "$out/$1/installed"
}
# Without optimization, which compiles faster. Both programs use the same version of Kubernetes' client, which is compiled once.
compile() { # PROGRAM, from the current folder
  command -v go >/dev/null || { echo "please install Go 1.26 or newer first (https://go.dev)"; exit 1; }
  CGO_ENABLED=0 go build -buildvcs=false -gcflags='all=-N -l -dwarf=false' -ldflags=-s "${@:2}" -o "$1" . 2> "$1.log" ||
    { cat "$1.log"; exit 1; }
}
mkdir -p "$out" "$bin"
install "kubernetes-$kubernetes" "kubernetes-server=$kubernetes" "kubernetes-node=$kubernetes" coredns=1.8.4
install "clients-$kubernetes" "kubernetes-client=$kubernetes" grpcurl=1.9.3
install helm-3.15.1 kubernetes-helm=3.15.1
install helm-4.2.0 kubernetes-helm=4.2.0
ln -sfn "$out/kubernetes-$kubernetes"/bin/{kube-apiserver,kube-controller-manager,kube-scheduler,kubelet,kube-proxy,coredns} "$bin"
ln -sfn "$out/clients-$kubernetes"/bin/{kubectl,grpcurl} "$bin"
ln -sfn "$out/helm-3.15.1/bin/helm" "$bin/helm"
ln -sfn "$out/helm-4.2.0/bin/helm" "$bin/helm4"
[ -x "$bin/pause" ] || printf 'int pause(void); int main(void) { for (;;) pause(); }' | cc -static -O2 -x c -o "$bin/pause" -

program=$out/firewall-$(cat "$here"/firewall/* | cksum | cut -d' ' -f1)
if [ ! -x "$program" ]; then
  echo "compiling kube-router's firewall, once"
  cd "$here/firewall"
  compile "$program"
fi
ln -sfn "$program" "$bin/firewall"

[ "${SUITE:-}" = cert_manager ] || exit 0
module=github.com/cert-manager/cert-manager version=v1.21.3 source=$here/cert-manager/main.go
folder=$out/cert-manager-$version-$(cksum < "$source" | cut -d' ' -f1)
if [ ! -x "$folder/controller" ]; then
  echo "compiling cert-manager, once: about 3 minutes"
  rm -rf "$folder"; mkdir -p "$folder/crds"; cp "$source" "$folder"; cd "$folder"
  printf 'module controller\ngo 1.26.0\nrequire %s %s\n' $module $version > go.mod
  compile built -mod=mod
  cp "$(go list -m -f '{{.Dir}}' $module)"/deploy/crds/cert-manager.io_*.yaml crds
  mv built controller
fi
ln -sfn "$folder" "$bin/cert-manager"
