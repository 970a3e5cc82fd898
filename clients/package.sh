#!/usr/bin/env bash
# Writes the packages of the client libraries, by default of all.
#   clients/package.sh OUT [LANGUAGE…]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
out=$(realpath -m "${1:?usage: package.sh OUT [LANGUAGE…]}")
shift
[ $# != 0 ] || set -- python go java node rust
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$here/python/pyproject.toml")
mkdir -p "$out"

for language; do
  case $language in
    python)
      tools=$("$here/venv.sh" package flit_core==3.12.0)
      "$tools/bin/pip" wheel --quiet --disable-pip-version-check --no-deps --no-build-isolation --wheel-dir "$out" "$here/python"
      chmod a+r "$out/weir_client-$version-py3-none-any.whl"
      ;;
    go)
      tar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --transform 's/^go/weir-client-go/' \
        -C "$here" -czf "$out/weir-client-go-$version.tar.gz" go
      ;;
    java | node | rust) "$here/$language/package.sh" "$out" ;;
    *) echo "there is no library for $language; use python, go, java, node or rust" >&2; exit 1 ;;
  esac
done
