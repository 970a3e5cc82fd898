#!/usr/bin/env bash
# Packs root file systems as an OCI archive (https://github.com/opencontainers/image-spec), without a container engine: an index with
# an image of one layer for each architecture. All files belong to root, except the folder /data, which belongs to USER.
#   packaging/archive.sh ROOTS NAME:TAG OUT.tar USER ENTRYPOINT
# ROOTS is a folder for this machine's architecture, or a list such as amd64=FOLDER,arm64=FOLDER. LABELS is an object of JSON.
set -euo pipefail
roots=${1:?ROOTS} reference=${2:?NAME:TAG} out=${3:?OUT.tar} user=${4:?USER} entrypoint=${5:?ENTRYPOINT}
if [ -d "$roots" ]; then images=("$(dpkg --print-architecture)=$roots"); else IFS=, read -ra images <<< "$roots"; fi
case $reference in */*) full_name=docker.io/$reference ;; *) full_name=docker.io/library/$reference ;; esac
umask 022
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
layout=$work/layout; mkdir -p "$layout/blobs/sha256"
oci=application/vnd.oci.image
pack=(tar --sort=name --mtime=@0 --numeric-owner --owner=0 --group=0)

blob() { # FILE TYPE: moves a file into the layout, and prints its descriptor
  local sum size; sum=$(sha256sum "$1" | cut -d' ' -f1) size=$(stat -c %s "$1")
  mv "$1" "$layout/blobs/sha256/$sum"
  jq -cn --arg type "$oci.$2" --arg sum "$sum" --argjson size "$size" '{mediaType: $type, digest: "sha256:\($sum)", size: $size}'
}

tag=$reference
for image in "${images[@]}"; do
  arch=${image%%=*} root=${image#*=}
  "${pack[@]}" -C "$root" --anchored --exclude=./data -cf "$work/layer" .
  # group 0 is the group of the users that a platform such as OpenShift chooses
  [ ! -d "$root/data" ] || "${pack[@]}" -C "$root" --owner="${user%:*}" -rf "$work/layer" ./data
  layer=$(blob "$work/layer" layer.v1.tar)
  jq -cn --arg arch "$arch" --arg user "$user" --arg entrypoint "$entrypoint" --argjson labels "${LABELS:-"{}"}" --argjson layer "$layer" '{
    architecture: $arch, os: "linux",
    config: {User: $user, Env: ["PATH=/usr/local/bin"], Entrypoint: [$entrypoint], Labels: $labels},
    rootfs: {type: "layers", diff_ids: [$layer.digest]}}' > "$work/config"
  config=$(blob "$work/config" config.v1+json)
  jq -cn --arg type "$oci.manifest.v1+json" --argjson config "$config" --argjson layer "$layer" \
    '{schemaVersion: 2, mediaType: $type, config: $config, layers: [$layer]}' > "$work/manifest"
  blob "$work/manifest" manifest.v1+json | jq -c --arg arch "$arch" '.platform = {architecture: $arch, os: "linux"}' >> "$work/manifests"
  # Docker's classic store reads only manifest.json, and holds one architecture under a tag.
  [ "$image" = "${images[0]}" ] || tag=$reference-$arch
  jq -cn --arg tag "$tag" --argjson config "$config" --argjson layer "$layer" \
    'def file: "blobs/" + (.digest | sub(":"; "/")); {Config: ($config | file), RepoTags: [$tag], Layers: [$layer | file]}' >> "$work/docker"
done
jq -cs . "$work/docker" > "$layout/manifest.json"
jq -cs --arg type "$oci.index.v1+json" '{schemaVersion: 2, mediaType: $type, manifests: .}' "$work/manifests" > "$work/index"
blob "$work/index" index.v1+json | jq -c --arg tag "${reference##*:}" --arg name "$full_name" \
  '{schemaVersion: 2, manifests: [.annotations = {"org.opencontainers.image.ref.name": $tag, "io.containerd.image.name": $name}]}' \
  > "$layout/index.json"
printf '{"imageLayoutVersion":"1.0.0"}' > "$layout/oci-layout"
"${pack[@]}" -C "$layout" -cf "$out.tmp" blobs index.json manifest.json oci-layout
mv "$out.tmp" "$out"
