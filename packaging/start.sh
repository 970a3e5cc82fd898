#!/usr/bin/env bash
# Runs a program of an image's root file system with the loader and the libraries of that root; one for another processor under
# qemu-user. Started by root, the program sees only that folder, and has the image's user.
#   packaging/start.sh ROOT PROGRAM ARGUMENT…
set -euo pipefail
root=$(realpath "${1:?ROOT}") name=${2:?PROGRAM}
program=/usr/local/bin/$name
fail() { echo "$name cannot start in the image: $*" >&2; exit 1; }
headers=$(LC_ALL=C readelf --file-header --program-headers --dynamic "$root$program")
case $headers in
  *Machine:*X86-64*) processor=x86_64 ;;
  *Machine:*AArch64*) processor=aarch64 ;;
  *) fail "it is neither for x86-64 nor for arm64" ;;
esac
libraries=$root/usr/lib/$processor-linux-gnu
loader=$(sed -n 's/.*program interpreter: \(.*\)]/\1/p' <<< "$headers")
[ -L "$root$loader" ] || [ -f "$root$loader" ] || fail "its loader $loader is missing"
while read -r library; do
  [ -e "$libraries/$library" ] || fail "$library is missing; add its package to packaging/packages.sh"
done < <(sed -n 's/.*(NEEDED).*\[\(.*\)]/\1/p' <<< "$headers")
qemu=
[ "$processor" = "$(uname -m)" ] || qemu=$(command -v "qemu-$processor-static") || fail "please install qemu-user-static"

if [ "$(id -u)" != 0 ]; then
  exec ${qemu:+"$qemu"} "$libraries/${loader##*/}" --inhibit-cache --library-path "$libraries" "$root$program" "${@:3}"
fi
if [ -n "$qemu" ]; then
  trap 'rm -f "$root/qemu"' EXIT
  cp "$qemu" "$root/qemu"
fi
chroot --userspec=65532:65532 "$root" ${qemu:+/qemu} "$program" "${@:3}"
