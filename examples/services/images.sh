#!/usr/bin/env bash
# Builds the images of the Dockerfiles beside this script as OCI archives, without a container engine. Needs Go and
# Debian's or Ubuntu's Python. PACKAGES is a folder with the client packages, from `make dist` or clients/package.sh.
#   examples/services/images.sh PACKAGES OUT
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
packages=${1:?usage: images.sh PACKAGES OUT}
out=${2:?usage: images.sh PACKAGES OUT}
version=0.3.0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out" "$work"/{go,python}/app
umask 022
pack() { # LANGUAGE ENTRYPOINT
  # The loader and the libraries are copied to the paths at which the programs look for them.
  find "$work/$1" -type f \( -name '*.so' -o -perm -u+x \) -print0 | { xargs -0 ldd 2> /dev/null || true; } |
    sed -n 's|.*[[:space:]]\(/[^ ]*\) (0x.*|\1|p' | sort -u | xargs -r cp --dereference --parents --target-directory "$work/$1"
  chmod -R a+rX "$work/$1"
  "$here/../../packaging/archive.sh" "$work/$1" "weir-example-$1:$version" "$out/weir-example-$1.tar" 65532:65532 "$2"
}

cp -r "$here/go" "$work/source"
tar -C "$work/source" -xzf "$packages/weir-client-go-$version.tar.gz"
go -C "$work/source" mod edit -replace weir.dev/client=./weir-client-go
go -C "$work/source" build -buildvcs=false -ldflags=-s -o "$work/go/app/" ./publisher ./consumer
pack go /app/consumer

root=$work/python
python=$(realpath /usr/bin/python3)
library=/usr/lib/$(basename "$python")
mkdir -p "$root"/usr/{bin,lib,local/bin} "$root/etc"
cp "$here"/python/*.py "$root/app"
cp "$python" "$root/usr/bin/python3"
ln -s /usr/bin/python3 "$root/usr/local/bin/python3"
rsync --archive --exclude=/test --exclude='/config-*' --exclude=/sitecustomize.py "$library" "$root/usr/lib"
"$python" -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check --target "$root/usr/lib/python3/dist-packages" \
  "$packages/weir_client-$version-py3-none-any.whl"
pack python /usr/local/bin/python3
