#!/usr/bin/env bash
# Runs `./dev demo --once` and `./dev test` as an ordinary user of a fresh Debian, in a clone of HEAD, and prints their times:
#
#   tests/release/debian/fresh.sh [--keep] [--reuse] [COMMAND…]
#
#   --keep     keeps the root afterwards; a failed run always does
#   --reuse    uses and keeps the root of the last run, and updates its clone to HEAD
#   COMMAND…   runs in the clone, in place of the two commands
#
# The root gets a copy of the host's Rust toolchain. Needs root, mmdebstrap and the package registries.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/release/debian/root.sh

root=$ROOTS/$SUITE/fresh
home=$root/home/user
inside() { tests/release/debian/enter.sh "$root" "$@" 8>&-; }
in_clone() { inside user env --chdir coracle "$@"; }

add_user() {
  inside root useradd --create-home --shell /bin/bash user
  echo 'user ALL=(ALL:ALL) NOPASSWD: ALL' > "$root/etc/sudoers.d/user"
  chmod 440 "$root/etc/sudoers.d/user"
}

add_rust() {
  local sysroot cargo_settings=${CARGO_HOME:-$HOME/.cargo}/config.toml
  mkdir -p "$home"/{rust,.cargo/bin}
  sysroot=$(rustc --print sysroot)
  [[ $sysroot != /usr && $sysroot != /usr/local ]] || fail "this needs a Rust toolchain in a directory of its own, as rustup installs it"
  tar -C "$sysroot" --exclude=./share/doc/rust/html -c . | tar -C "$home/rust" -x
  ln --symbolic --relative "$home"/rust/bin/* "$home/.cargo/bin"

  # Other sections may name a linker or a compiler cache of the host.
  [ ! -e "$cargo_settings" ] ||
    awk '/^\[/ { wanted = /^\[(source|http|net)[].]/ } wanted' "$cargo_settings" > "$home/.cargo/config.toml"
  chown -R --reference "$home" "$home"
}

update_clone() {
  git bundle create --quiet - HEAD > "$home/coracle.bundle"
  inside user git init --quiet coracle
  in_clone git fetch --quiet ../coracle.bundle HEAD
  in_clone git checkout --quiet --force --detach FETCH_HEAD
  echo "Debian $(< "$root/etc/debian_version"), commit $(in_clone git rev-parse --short HEAD)"
}

timed() {
  local began=$SECONDS result=passed
  in_clone "$@" || { code=$?; result=FAILED; }
  results+=("$result in $((SECONDS - began)) s: $*")
}

keep='' reuse=''
while [[ ${1:-} = -* ]]; do
  case $1 in
    --keep) keep=1 ;;
    --reuse) keep=1 reuse=1 ;;
    *) fail "usage: $0 [--keep] [--reuse] [COMMAND…]" ;;
  esac
  shift
done

umask 022
lock fresh
if [ -n "$reuse" ]; then
  [ -d "$home/coracle" ] || fail "there is no root to reuse; make one with --keep"
else
  new_root "$root"
  add_user
  add_rust
fi
update_clone

code=0 results=()
if [ $# -gt 0 ]; then
  timed "$@"
else
  timed ./dev demo --once
  timed ./dev test
fi

printf '%s\n' "${results[@]}"
if [[ -n $keep || $code != 0 ]]; then echo "the root is kept in $root"; else remove "$root"; fi
exit "$code"
