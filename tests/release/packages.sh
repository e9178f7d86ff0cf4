#!/usr/bin/env bash
# Checks that an archive and a Debian package are intact and hold a static binary, and leaves their files in a directory:
#
#   packages.sh BINARY DIRECTORY ARCHIVE DEB
set -euo pipefail
binary=$1 directory=$2 archive=$3 deb=$4
file -b "$binary" | grep static

rm -rf --one-file-system "$directory"
dpkg-deb --raw-extract "$deb" "$directory"
(cd "$directory" && md5sum --quiet --check DEBIAN/md5sums)
cmp "$binary" "$directory/usr/bin/coracle"
gzip --test "$directory/usr/share/man/man1/coracle-up.1.gz"
grep '^ExecStart=.*/usr/bin/coracle' "$directory/usr/lib/systemd/system/coracle.service"

mkdir "$directory/archive"
tar --extract --file "$archive" --directory "$directory/archive" --strip-components 1
(cd "$directory/archive" && sha256sum --quiet --check SHA256SUMS)
cmp "$binary" "$directory/archive/coracle"
echo "ok: $archive and $deb hold $binary"
