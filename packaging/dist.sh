#!/usr/bin/env bash
# Writes the files of a release into the folder OUT, from programs that are already built. Needs cargo-about and Helm.
#   packaging/dist.sh OUT ARCH=BIN…
# With only OUT, it checks that folder and the versions, and writes nothing.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) repository=$(dirname "$here")
out=${1:?OUT} builds=("${@:2}")
fail() { echo "dist.sh: $*" >&2; exit 1; }
if [ -n "$(ls -A "$out" 2> /dev/null)" ] && ! { [ -f "$out/SHA256SUMS" ] && [ -f "$out/push.sh" ]; }; then
  fail "$out has other files than a release, and would be replaced; name another folder"
fi
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml") name=weir-$version
for field in version appVersion; do
  grep -qxE "$field: \"?$version\"?" "$repository/charts/weir/Chart.yaml" || fail "set $field to $version in charts/weir/Chart.yaml"
done
[ ${#builds[@]} != 0 ] || exit 0

umask 022
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
release=$work/release; mkdir "$release" "$work/roots"

"$here/licenses.sh" "$work/licenses"
WEIR_LICENSES=$work/licenses ROOTS=$work/roots "$here/oci.sh" "weir:$version" "$release/$name-image.tar" "${builds[@]}"

for build in "${builds[@]}"; do
  arch=${build%%=*}
  root=$work/roots/$arch folder=$work/$arch/$name
  for program in weir weir-broker weir-operator; do
    said=$("$here/start.sh" "$root" $program --version)
    [ "$said" = "$program $version" ] || fail "${build#*=} has $said; build version $version first"
  done
  mkdir -p "$folder"/share/{doc,man,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
  cp -r "$root/usr/local/bin" "$folder"
  ln -s weir "$folder/bin/kubectl-weir"
  cp -r "$work/licenses" "$folder/share/doc/weir"
  "$here/start.sh" "$root" weir completions bash > "$folder/share/bash-completion/completions/weir"
  "$here/start.sh" "$root" weir completions zsh > "$folder/share/zsh/site-functions/_weir"
  "$here/start.sh" "$root" weir completions fish > "$folder/share/fish/vendor_completions.d/weir.fish"
  (cd "$root" && "$here/start.sh" . weir man --folder tmp/man1 > /dev/null)
  cp -r "$root/tmp/man1" "$folder/share/man"
  tar --sort=name --numeric-owner --owner=0 --group=0 -C "$work/$arch" -czf "$release/$name-linux-$arch.tar.gz" "$name"
done

cp -r "$repository/charts/weir" "$work/chart"
cp "$repository"/{LICENSE,NOTICE} "$work/chart"
"${HELM:-helm}" package "$work/chart" --destination "$release" > /dev/null
"$here/sbom.sh" > "$release/$name.cdx.json"
"$here/provenance.sh" "$version" "${builds[@]%%=*}" > "$release/$name.provenance.json"
"$repository/clients/package.sh" "$release"
git -C "$repository" ls-files -z examples | tar -C "$repository" --null --files-from=- -c | tar -C "$release" --no-same-owner -x
cp "$here/push.sh" "$release"
(cd "$release" && find . -type f -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum) > "$work/SHA256SUMS"
mv "$work/SHA256SUMS" "$release"
rm -rf "$out"
mkdir -p "$(dirname "$out")"
mv "$release" "$out"
echo "$out has Weir $version:"
ls "$out"
