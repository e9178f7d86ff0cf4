#!/usr/bin/env bash
# Tests which packages `install_packages` installs. The real apt decides, for a toy host and a toy archive.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
mkdir -p "$work"/{bin,archive,etc/apt/{apt.conf.d,preferences.d},var/{lib/{dpkg,apt/lists/partial},cache/apt/archives/partial}}

# control NAME [RELATION…]
control() { printf '%s\n' "Package: $1" 'Architecture: all' 'Version: 1' 'Maintainer: x' 'Description: x' "${@:2}"; }

# offer NAME [RELATION…]: adds a package with a program of that name to the archive.
offer() {
  local deb=$work/archive/$1.deb
  install -D /bin/true "$work/$1/usr/bin/$1"
  control "$@" | install -D -m 644 /dev/stdin "$work/$1/DEBIAN/control"
  dpkg-deb --root-owner-group --build "$work/$1" "$deb" > /dev/null
  control "$@" "Filename: $1.deb" "Size: $(stat -c %s "$deb")" "SHA256: $(sha256sum < "$deb" | cut -c 1-64)" '' >> "$work/archive/Packages"
}

control toy-engine 'Status: install ok installed' 'Conflicts: toy-runtime' '' > "$work/var/lib/dpkg/status"
offer toy-runtime
offer toy-library
offer toy-client 'Depends: toy-library'
offer toy-indirect 'Depends: toy-runtime'
offer toy-server
echo "deb [trusted=yes] copy:$work/archive ./" > "$work/etc/apt/sources.list"
echo "Dir \"$work\"; Dir::State::status \"$work/var/lib/dpkg/status\"; APT::Sandbox::User \"\";" > "$work/apt.conf"
export APT_CONFIG=$work/apt.conf DPKG_ADMINDIR=$work/var/lib/dpkg CORACLE_TOOLS=$work/tools PATH=$work/bin:$PATH

. tests/runner/host.sh
. tests/runner/tools.sh
UNPACKED_PACKAGES=(toy-server)
has_root() { true; }
as_root() { if [[ $* = *' install '* ]]; then "$@" --simulate > "$work/changes"; else "$@"; fi; }

# expect CHANGES MESSAGE PACKAGE…
expect() {
  local changes
  : > "$work/changes"
  install_packages "${@:3}" 2> "$work/output"
  changes=$(awk '$1 == "Inst" || $1 == "Remv" { print $1, $2 }' "$work/changes" | xargs)
  [ "$changes" = "$1" ] || fail "for ${*:3}, apt did '$changes' and not '$1'"
  [[ $(< "$work/output") = *"$2"* ]] || fail "the output lacks '$2': $(< "$work/output")"
}

expect 'Inst toy-library Inst toy-client' 'with apt: toy-library toy-client' toy-client
expect '' 'toy-runtime conflicts' toy-runtime
expect 'Inst toy-library' 'toy-indirect conflicts' toy-indirect toy-library
expect '' 'unpacking toy-server' toy-server
toy-server

ln -s /bin/true "$work/bin/toy-client"
expect '' '' toy-client toy-server
[ ! -s "$work/output" ] || fail "programs that are there were not used: $(< "$work/output")"

echo "the installation of packages: ok"
