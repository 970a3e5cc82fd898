#!/usr/bin/env bash
# Downloads the packages of this machine's Debian or Ubuntu that the image contains into the user's cache, and prints their files.
# The names of the files have the versions, so an update of a package reaches the next image.
#   packaging/packages.sh ARCH
set -euo pipefail
arch=${1:?amd64 or arm64}
cache=$("$(dirname "$0")/../.ci/cache-dir")/image-packages/$arch
mkdir -p "$cache"/{lists/partial,empty}
exec 9> "$cache/lock" && flock 9
apt=(-o "APT::Sandbox::User=$(id -un)")
if [ "$arch" != "$(dpkg --print-architecture)" ]; then
  # with lists of its own, so that the machine needs no second architecture
  apt+=(-o "APT::Architecture=$arch" -o "APT::Architectures=$arch" -o "Dir::State::Lists=$cache/lists" -o "Dir::Cache=$cache"
    -o Dir::State::status=/dev/null)
  apt-get "${apt[@]}" -qq update >&2 || true # a source without this architecture fails; only a missing package matters
fi
download() { # PACKAGE…
  local files
  # in an empty folder, because apt omits the files that it finds
  files=$(cd "$cache/empty" && apt-get "${apt[@]}" download --print-uris "$@" | awk -v cache="$cache" '{print cache "/" $2}') &&
    (cd "$cache" && apt-get "${apt[@]}" -qq download "$@" >&2) && echo "$files" && return
  echo "cannot download $* for $arch; run apt-get update, and check that apt has a source for $arch (Ubuntu: ports.ubuntu.com)" >&2
  return 1
}
files=$(download libc6 libgcc-s1 libstdc++6 ca-certificates)
echo "$files"
# the package with the copyright file of GCC's libraries
download "$(dpkg-deb --field "$(grep /libgcc-s1_ <<< "$files")" Depends | grep -o 'gcc-[0-9]*-base')"
