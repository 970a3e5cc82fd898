#!/usr/bin/env bash
# Tests the scripts of this folder with a small C++ program in the place of Weir's.
#   packaging/test.sh [ARCH…]     by default, for this machine's architecture; another needs its cross compiler and qemu-user-static
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) native=$(dpkg --print-architecture)
arches=("${@:-$native}")
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
# shellcheck source=packaging/assertions.sh
. "$here/assertions.sh"
compile() { # ARCH FOLDER FLAG…
  local processor=${1/amd64/x86_64}
  mkdir "$2"
  "${processor/arm64/aarch64}-linux-gnu-g++" -x c++ -o "$2/weir" - -x none "${@:3}" << 'PROGRAM'
#include <stdio.h>
int main() { try { throw "started"; } catch (const char *text) { puts(text); } }
PROGRAM
  cp "$2/weir" "$2/weir-broker"
  cp "$2/weir" "$2/weir-operator"
}
builds=()
for arch in "${arches[@]}"; do
  compile "$arch" "bin-$arch"
  builds+=("$arch=$work/bin-$arch")
done
[ -d "bin-$native" ] || compile "$native" "bin-$native"
(umask 077 && "$here/oci.sh" weir:1.2.3 image.tar "${builds[@]}")

each_image_of_the_index_starts_its_programs_and_has_labels_and_licences() {
  for arch in "${arches[@]}"; do
    skopeo --override-arch "$arch" copy --quiet oci-archive:image.tar "dir:copy-$arch"
    local config layer
    config=$(skopeo inspect --config "dir:copy-$arch")
    expect architecture "$(jq -r .architecture <<< "$config")" "$arch"
    expect label "$(jq -r '.config.Labels["org.opencontainers.image.version"]' <<< "$config")" 1.2.3
    layer=copy-$arch/$(jq -r '.layers[0].digest | ltrimstr("sha256:")' "copy-$arch/manifest.json")
    expect "owners other than root" "$(tar --numeric-owner -tvf "$layer" | awk '$2 != "0/0" {print $1, $2, $6}')" "drwxrwxr-x 65532/0 ./data/"
    mkdir "root-$arch"
    tar -C "root-$arch" -xpf "$layer"
    expect output "$("$here/start.sh" "root-$arch" weir-broker)" started
    for file in licenses/{LICENSE,NOTICE,system/libc6.copyright,system/common-licenses/GPL-3} etc/ssl/certs/ca-certificates.crt; do
      [ -s "root-$arch/$file" ] || fail "the image lacks $file"
    done
  done
}

the_archive_also_has_the_format_of_dockers_classic_store() {
  skopeo copy --quiet docker-archive:image.tar:weir:1.2.3 dir:classic
  expect architecture "$(skopeo inspect --config dir:classic | jq -r .architecture)" "${arches[0]}"
}

# As those of Debian 13 and Ubuntu 24.04.
packages_with_files_only_below_usr_give_programs_that_start() {
  mkdir packages
  "$here/packages.sh" "$native" | while read -r package; do
    rm -rf unpacked
    dpkg-deb --raw-extract "$package" unpacked
    for folder in lib lib64; do
      [ ! -d unpacked/$folder ] || { cp -a unpacked/$folder unpacked/usr && rm -r "${work:?}/unpacked/$folder"; }
    done
    dpkg-deb --nocheck -Znone --build unpacked "packages/${package##*/}" > /dev/null 2>&1
  done
  "$here/root.sh" "$native" "bin-$native" merged packages/*
  expect output "$("$here/start.sh" merged weir)" started
  rm merged/lib merged/lib64
  refuses "its loader" "$here/start.sh" merged weir
}

a_program_that_needs_another_library_gets_no_image() {
  "$(uname -m)-linux-gnu-gcc" -shared -x c -o libabsent.so /dev/null
  compile "$native" needy -Wl,--no-as-needed -L. -labsent
  refuses "libabsent.so is missing" "$here/oci.sh" weir:1 needy.tar "$native=needy"
  [ ! -e needy.tar ] || fail "an image was written"
}

wrong_arguments_are_refused_with_a_remedy() {
  refuses "use amd64 or arm64" "$here/oci.sh" weir:1 other.tar "riscv64=bin-$native"
  refuses "name another folder" "$here/dist.sh" "bin-$native" "$native=bin-$native"
  refuses "without a scheme" "$here/push.sh" https://127.0.0.1:1
  refuses "names no host" "$here/push.sh" team
}

for test in each_image_of_the_index_starts_its_programs_and_has_labels_and_licences \
  the_archive_also_has_the_format_of_dockers_classic_store packages_with_files_only_below_usr_give_programs_that_start \
  a_program_that_needs_another_library_gets_no_image wrong_arguments_are_refused_with_a_remedy; do
  $test
  echo "passed: $test"
done
