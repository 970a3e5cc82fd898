#!/usr/bin/env bash
# Builds the image as an OCI archive without a container engine. The Dockerfile builds the same programs into an image with an engine.
#   packaging/oci.sh NAME:TAG OUT.tar [ARCH=BIN…]
# Each BIN is a folder of programs. The default is $WEIR_BIN_DIR, or target/release, for this machine's architecture.
# With ROOTS=FOLDER, the root file systems are kept in FOLDER/ARCH.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
reference=${1:?NAME:TAG} out=${2:?OUT.tar} builds=("${@:3}")
[ ${#builds[@]} != 0 ] || builds=("$(dpkg --print-architecture)=${WEIR_BIN_DIR:-$here/../target/release}")
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
roots=
for build in "${builds[@]}"; do
  arch=${build%%=*}
  "$here/root.sh" "$arch" "${build#*=}" "${ROOTS:-$work}/$arch"
  roots+=,$arch=${ROOTS:-$work}/$arch
done
revision=$(git -C "$here" describe --always --abbrev=40 --dirty --exclude='*' 2> /dev/null || true)
LABELS=$(jq -n --arg version "${reference##*:}" --arg revision "$revision" --arg source "${REPOSITORY:-}" '
  {title: "Weir", description: "Event streaming and message queues for Kubernetes", licenses: "Apache-2.0", $version, $revision, $source}
  | with_entries(select(.value != "") | .key |= "org.opencontainers.image.\(.)")') \
  "$here/archive.sh" "${roots#,}" "$reference" "$out" 65532:65532 /usr/local/bin/weir
