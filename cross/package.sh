#!/usr/bin/env bash
# Packages a built binary for installation, as an archive and as a Debian package:
#
#   cross/package.sh aarch64      → dist/coracle-<version>-aarch64.tar.gz, dist/coracle_<version>_arm64.deb
#
# Needs dist/coracle-<arch>, built by cross/build.sh, and dpkg-deb for the .deb. The packages are reproducible byte for byte.
# COMPRESSION=1 saves time for tests, where the binary is a large debug build.
set -euo pipefail
cd "$(dirname "$0")/.."
arch=${1:-}
case $arch in
  aarch64) debian=arm64 ;;
  armv7) debian=armhf ;;
  # Raspberry Pi OS uses armhf for ARMv6 too, so the file name gets a suffix.
  armv6) debian=armhf suffix=-armv6 ;;
  riscv64) debian=riscv64 ;;
  x86_64) debian=amd64 ;;
  *) echo "usage: cross/package.sh aarch64|armv7|armv6|riscv64|x86_64" >&2; exit 2 ;;
esac
binary=dist/coracle-$arch
[ -s "$binary" ] || { echo "there is no $binary; build it with cross/build.sh $arch" >&2; exit 2; }
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
# File times are those of the last commit, so that packages do not depend on the build time.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || stat -c %Y "$binary")}
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

name=coracle-$version-$arch
mkdir "$work/$name"
install -m 755 "$binary" "$work/$name/coracle"
install -m 644 cross/service/{coracle.service,options} LICENSE "$work/$name"
install -m 755 cross/service/{coracle.openrc,install.sh} "$work/$name"
(cd "$work/$name" && sha256sum coracle coracle.service coracle.openrc options install.sh LICENSE > SHA256SUMS)
tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -C "$work" -cf - "$name" |
  gzip "-${COMPRESSION:-9}n" > "dist/$name.tar.gz"

tree=$work/deb
mkdir -p "$tree"/{DEBIAN,usr/bin,usr/lib/systemd/system,usr/share/doc/coracle,etc/coracle}
install -m 755 "$binary" "$tree/usr/bin/coracle"
sed 's|/usr/local/bin/|/usr/bin/|' cross/service/coracle.service > "$tree/usr/lib/systemd/system/coracle.service"
install -m 600 cross/service/options "$tree/etc/coracle/options"
install -m 644 LICENSE "$tree/usr/share/doc/coracle/copyright"
echo /etc/coracle/options > "$tree/DEBIAN/conffiles"
cat > "$tree/DEBIAN/control" <<CONTROL
Package: coracle
Version: $version
Architecture: $debian
Maintainer: The Coracle developers <https://github.com/coracle-project/coracle>
Installed-Size: $(du -sk --apparent-size "$tree" | cut -f1)
Depends: nftables
Section: admin
Priority: optional
Homepage: https://github.com/coracle-project/coracle
Description: Kubernetes-compatible cluster that small boards carry
 One static binary per node: API server, replicated store, scheduler,
 controllers, kubelet, containers and the network between pods.
CONTROL
# The installation does not start the node: it would create a new cluster before the user could configure one to join.
cat > "$tree/DEBIAN/postinst" <<'SCRIPT'
#!/bin/sh
set -e
if [ "$1" = configure ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  # Pods keep running.
  if systemctl --quiet is-active coracle; then systemctl --no-block restart coracle; fi
fi
SCRIPT
cat > "$tree/DEBIAN/prerm" <<'SCRIPT'
#!/bin/sh
set -e
if [ "$1" = remove ]; then
  if [ -d /run/systemd/system ]; then systemctl --quiet disable --now coracle || true; fi
  if [ -e /var/lib/coracle/host.json ]; then
    echo "coracle: its pods still run and its data is in /var/lib/coracle; 'coracle reset' before the removal takes both away" >&2
  fi
fi
SCRIPT
chmod 755 "$tree/DEBIAN/postinst" "$tree/DEBIAN/prerm"
find "$tree" -type d -exec chmod 755 {} +
package=dist/coracle_${version}_$debian${suffix:-}.deb
if command -v dpkg-deb >/dev/null; then
  dpkg-deb --root-owner-group -Zxz "-z${COMPRESSION:-6}" --build "$tree" "$package" >/dev/null
else
  echo "dpkg-deb is not installed: no .deb was created" >&2
fi
ls -l "dist/$name.tar.gz" "$package" 2>/dev/null
