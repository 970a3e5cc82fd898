#!/usr/bin/env bash
# Fills the new folder ROOT with the files of the image, and starts each program in it: the programs in BIN, their libraries and the
# public certificate authorities from the packages of packaging/packages.sh, and the licences.
#   packaging/root.sh ARCH BIN ROOT [PACKAGE.deb…]
# WEIR_LICENSES is the folder of packaging/licenses.sh. Only an image for tests may lack it.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
arch=${1:?ARCH} bin=${2:?BIN} root=${3:?ROOT} packages=("${@:4}")
case $arch in
  amd64) triplet=x86_64-linux-gnu ;;
  arm64) triplet=aarch64-linux-gnu ;;
  *) echo "there is no image for $arch; use amd64 or arm64" >&2; exit 1 ;;
esac
if [ ${#packages[@]} = 0 ]; then
  files=$("$here/packages.sh" "$arch")
  mapfile -t packages <<< "$files"
fi
umask 022
mkdir "$root"
mkdir -p "$root"/{usr/{lib,lib64,local/bin},etc/ssl/certs,var/lib/dpkg/status.d,licenses/system,tmp,data}
# Since Debian 13 and Ubuntu 24.04, the packages have files only below usr, and expect these links. Older ones are unpacked through them.
ln -s usr/lib "$root/lib"
ln -s usr/lib64 "$root/lib64"
for package in "${packages[@]}"; do
  name=$(dpkg-deb --field "$package" Package)
  dpkg-deb --fsys-tarfile "$package" | tar -C "$root" --keep-directory-symlink --no-same-owner --exclude=gconv -x
  dpkg-deb --field "$package" > "$root/var/lib/dpkg/status.d/$name" # where scanners of images find the versions
  [ -L "$root/usr/share/doc/$name" ] || cp "$root/usr/share/doc/$name/copyright" "$root/licenses/system/$name.copyright"
done
cp -rL /usr/share/common-licenses "$root/licenses/system" # the copyright files refer to these texts
cp -L /etc/os-release "$root/etc"
cp "$here"/../{LICENSE,NOTICE} "$root/licenses"
[ -z "${WEIR_LICENSES:-}" ] || cp -r "$WEIR_LICENSES"/. "$root/licenses"
# For push endpoints with https. The file of this machine may also have the authorities of its owner.
awk 1 "$root"/usr/share/ca-certificates/mozilla/*.crt > "$root/etc/ssl/certs/ca-certificates.crt"
rm -rf "${root:?}"/{usr/share,usr/sbin,sbin,etc/ca-certificates}
echo 'weir:x:65532:65532::/data:/sbin/nologin' > "$root/etc/passwd"
echo 'weir:x:65532:' > "$root/etc/group"
chmod -R a+rX "$root/licenses"
chmod 1777 "$root/tmp"
chmod 775 "$root/data"
for program in weir weir-broker weir-operator; do
  "$triplet-strip" -o "$root/usr/local/bin/$program" "$bin/$program"
  chmod 755 "$root/usr/local/bin/$program"
  "$here/start.sh" "$root" "$program" --version > /dev/null
done
