#!/usr/bin/env bash
# Pushes the release in this script's folder to a registry: the image as REGISTRY/weir, and the chart as oci://REGISTRY/charts/weir.
# Needs skopeo and Helm, both logged in. --plain-http is for a registry without TLS.
#   push.sh REGISTRY [--plain-http]
set -euo pipefail
fail() { echo "push.sh: $*" >&2; exit 1; }
registry=${1:-} skopeo_options=() helm_options=()
case $registry in
  '' | -* | *://*) fail "name a registry without a scheme, such as: push.sh registry.example.com/team" ;;
esac
case ${*:2} in
  '') ;;
  --plain-http) skopeo_options=(--dest-tls-verify=false) helm_options=(--plain-http) ;;
  *) fail "unknown option ${*:2}; the only one is --plain-http" ;;
esac
registry=${registry%/}
# Without a host, skopeo would push to Docker Hub.
[[ ${registry%%/*} = *[.:]* || ${registry%%/*} = localhost ]] || fail "$registry names no host; write it as registry.example.com/$registry"
for tool in skopeo helm; do command -v $tool > /dev/null || fail "please install $tool first"; done
cd "$(dirname "$0")"
image=$(echo weir-*-image.tar)
[ -f "$image" ] || fail "there is no release beside this script; run the copy that make dist writes into dist"
version=${image#weir-}
version=${version%-image.tar}
skopeo copy --all --quiet ${skopeo_options[@]+"${skopeo_options[@]}"} "oci-archive:$image" "docker://$registry/weir:$version"
helm push ${helm_options[@]+"${helm_options[@]}"} "weir-$version.tgz" "oci://$registry/charts"
echo "Install it with: helm install weir oci://$registry/charts/weir --version $version -n weir --create-namespace" \
  "--set image.registry=$registry" ${helm_options[@]+"${helm_options[@]}"}
