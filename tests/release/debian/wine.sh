#!/usr/bin/env bash
# Makes a root with Wine, and prints its path. Debian 12's Wine lacks a library that Rust's programs need. As root.
set -euo pipefail
# shellcheck source=tests/release/debian/root.sh
. "$(dirname "$0")/root.sh"

PACKAGES=wine,wine64
root=$ROOTS/$SUITE/wine

lock wine
if ! is_cached "$root" $PACKAGES; then
  echo "installing Wine in $root" >&2
  remove "$root"{,.recipe}
  apt_network_settings > "$root.apt"
  unshare --mount mmdebstrap --quiet --mode=root --variant=essential --include=$PACKAGES \
    --aptopt="$root.apt" --dpkgopt=force-unsafe-io "$SUITE" "$root" >&2
  echo $PACKAGES > "$root.recipe"
fi
echo "$root"
