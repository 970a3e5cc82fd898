#!/usr/bin/env bash
# Derives an image whose broker supports one feature level less from an archive of packaging/oci.sh. The image has
# no shell, so a small program takes the broker's place and starts it with --feature-level-max.
#   e2e/lower-level.sh IN.tar NAME:TAG OUT.tar
set -euo pipefail
in=${1:?IN.tar} reference=${2:?NAME:TAG} out=${3:?OUT.tar}
level=$(($(grep -oP 'LEVEL_MAX: FeatureLevel = FeatureLevel\(\K\d+' "$(dirname "$0")/../broker/core/src/features.rs") - 1))
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
root=$work/root; mkdir -p "$root/usr/local/libexec"
tar -C "$work" -xf "$in"
layer=$(find "$work/blobs" -type f -printf '%s %p\n' | sort -n | tail -1 | cut -d' ' -f2-)
tar -C "$root" --numeric-owner -xpf "$layer"
mv "$root/usr/local/bin/weir-broker" "$root/usr/local/libexec/"
cc -static -O2 -x c -o "$root/usr/local/bin/weir-broker" - <<C
#include <stdio.h>
#include <unistd.h>
int main(int count, char **given) {
  char *arguments[count + 2];
  for (int at = 0; at < count; at++) arguments[at] = given[at];
  arguments[count] = "--feature-level-max=$level";
  arguments[count + 1] = NULL;
  execv("/usr/local/libexec/weir-broker", arguments);
  perror("weir-broker");
  return 127;
}
C
"$(dirname "$0")/../packaging/archive.sh" "$root" "$reference" "$out" 65532:65532 /usr/local/bin/weir
