#!/usr/bin/env bash
# Pushes the release in this script's folder to a registry: the image as REGISTRY/weir, and the chart as oci://REGISTRY/charts/weir.
# Needs skopeo and Helm, both logged in. --plain-http is for a registry without TLS.
# With cosign, also logged in, it can sign both and attach the release's provenance:
#   --sign-key KEY    signs with a private key, and uses no transparency log
#   --sign-keyless    signs with the caller's OIDC identity, which Sigstore records in its public transparency log
#   push.sh REGISTRY [--plain-http] [--sign-key KEY | --sign-keyless]
set -euo pipefail
fail() { echo "push.sh: $*" >&2; exit 1; }

registry=${1:-} signs=false key='' skopeo_options=() helm_options=() cosign_options=(--yes)
case $registry in
  '' | -* | *://*) fail "name a registry without a scheme, such as: push.sh registry.example.com/team" ;;
esac
shift
while [ $# != 0 ]; do
  case $1 in
    --plain-http) skopeo_options=(--dest-tls-verify=false) helm_options=(--plain-http) cosign_options+=(--allow-http-registry) ;;
    --sign-keyless) signs=true ;;
    --sign-key)
      signs=true key=${2:-}
      [ -n "$key" ] || fail "--sign-key needs a key; create one with cosign generate-key-pair"
      [ ! -f "$key" ] || key=$(realpath "$key")
      cosign_options+=(--key "$key" --use-signing-config=false --tlog-upload=false)
      shift
      ;;
    *) fail "unknown option $1; the options are --plain-http, --sign-key KEY and --sign-keyless" ;;
  esac
  shift
done
registry=${registry%/}
# Without a host, skopeo would push to Docker Hub.
[[ ${registry%%/*} = *[.:]* || ${registry%%/*} = localhost ]] || fail "$registry names no host; write it as registry.example.com/$registry"
for tool in skopeo helm; do command -v $tool > /dev/null || fail "please install $tool first"; done

cd "$(dirname "$0")"
image=$(echo weir-*-image.tar)
[ -f "$image" ] || fail "there is no release beside this script; run the copy that make dist writes into dist"
version=${image#weir-}
version=${version%-image.tar}
provenance=weir-$version.provenance.json

# Checked before the push, so that a mistake does not publish an unsigned release.
if $signs; then
  command -v cosign > /dev/null || fail "please install cosign first"
  [ -f "$provenance" ] || fail "$provenance is missing; run make dist again"
  [ -z "$key" ] || cosign public-key --key "$key" > /dev/null || fail "cosign cannot use the key $key; check its path and password"
fi

digest_file=$(mktemp)
trap 'rm -f "$digest_file"' EXIT
skopeo copy --all --quiet --digestfile "$digest_file" ${skopeo_options[@]+"${skopeo_options[@]}"} \
  "oci-archive:$image" "docker://$registry/weir:$version"
push_chart() { helm push ${helm_options[@]+"${helm_options[@]}"} "weir-$version.tgz" "oci://$registry/charts"; }

if $signs; then
  pushed=$(push_chart 2>&1) || fail "$pushed"
  echo "$pushed" >&2

  # The digests come from the pushes, because somebody else could have moved a tag since then.
  chart_digest=$(sed -n 's/^Digest: //p' <<< "$pushed")
  for reference in "$registry/weir@$(cat "$digest_file")" "$registry/charts/weir@${chart_digest:?Helm printed no digest}"; do
    cosign sign "${cosign_options[@]}" --recursive "$reference"
    cosign attest "${cosign_options[@]}" --type slsaprovenance1 --predicate "$provenance" "$reference"
  done
else
  push_chart
fi

echo "Install it with: helm install weir oci://$registry/charts/weir --version $version -n weir --create-namespace" \
  "--set image.registry=$registry" ${helm_options[@]+"${helm_options[@]}"}
