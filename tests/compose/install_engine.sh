#!/usr/bin/env bash
# Installs Debian's Docker engine in a root of its own, and prints that directory. Needs root and mmdebstrap.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/release/debian/root.sh

PACKAGES=docker.io,iptables,mount
root=$ROOTS/$SUITE/docker

lock docker
if ! is_cached "$root" "$PACKAGES"; then
  echo "installing Docker of Debian $SUITE in $root" >&2
  remove "$root"{,.recipe}
  apt_network_settings > "$root.apt"
  unshare --mount mmdebstrap --quiet --mode=root --variant=essential --include="$PACKAGES" \
    --aptopt="$root.apt" --dpkgopt=force-unsafe-io "$SUITE" "$root" >&2
  echo "$PACKAGES" > "$root.recipe"
fi
echo "$root"
