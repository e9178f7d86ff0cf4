#!/usr/bin/env bash
# Packs a client with its licences into dist/coracle-client-TARGET.tar.gz, or .zip for Windows, and prints that path.
#
#   cross/package-client.sh TARGET BINARY      TARGET is Rust's name, such as aarch64-apple-darwin
set -euo pipefail
[ $# = 2 ] || { echo "usage: cross/package-client.sh TARGET BINARY" >&2; exit 2; }
target=$1 binary=$(realpath "$2") name=coracle-client-$1
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -r --one-file-system "$work"' EXIT

mkdir -p dist "$work/$name"
install -m 755 "$binary" "$work/$name"
install -m 644 LICENSE "$work/$name"
cross/notices.py "$target" "$binary" coracle-laptop > "$work/$name/THIRD-PARTY-NOTICES"

if [[ $target = *-windows-* ]]; then
  archive=dist/$name.zip
  python3 -m zipfile --create "$archive" "$work/$name"
else
  archive=dist/$name.tar.gz
  tar --create --gzip --file "$archive" --owner 0 --group 0 --numeric-owner --directory "$work" "$name"
fi
echo "$archive"
