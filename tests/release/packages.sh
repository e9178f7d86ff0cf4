#!/usr/bin/env bash
# Checks that an archive and a Debian package are intact and hold a static binary with its licence notices, and leaves
# their files in a directory:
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

fail() { echo "FAILED: $*" >&2; exit 1; }
notices=$directory/archive/THIRD-PARTY-NOTICES
cmp "$(dirname "$0")/../../LICENSE" "$directory/archive/LICENSE"
cmp "$notices" "$directory/usr/share/doc/coracle/THIRD-PARTY-NOTICES"

# The locations of panics name the crates that are really linked, also those of the standard library.
crates=$(LC_ALL=C grep -aoE 'registry/src/[a-z0-9.-]+/[A-Za-z0-9_.+-]+/' "$binary" | cut -d / -f 4 | sort -u)
listed=$(sed 's/^== \(.*\) v/ \1-/' "$notices")
for crate in $crates; do grep -qF " $crate" <<< "$listed" || fail "there is no notice for $crate"; done

for holder in 'The Rust Project Developers' 'Rich Felker' '^== libunwind' 'Zig contributors' BoringSSL 'fiat-crypto' \
  'Mozilla Public License'; do
  grep -q "$holder" "$notices" || fail "the notices lack $holder"
done
cmp <(grep -o '\[text [0-9]*\]' "$notices" | tr -dc '0-9\n' | sort -nu) <(sed -n 's/^-* text \([0-9]*\) -*$/\1/p' "$notices") ||
  fail "a licence text is missing"
echo "ok: $archive and $deb hold $binary, and notices for the $(wc -l <<< "$crates") crates that it names"
