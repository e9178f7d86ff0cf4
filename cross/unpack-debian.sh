#!/usr/bin/env bash
# Unpacks one package of another Debian suite into DIRECTORY/unpacked. Needs no root, and leaves the machine's apt as it is.
#
#   cross/unpack-debian.sh SUITE PACKAGE VERSION DIRECTORY      VERSION is the beginning of the package's
set -euo pipefail
suite=$1 package=$2 version=$3
mkdir -p "$4"/{lists/partial,archives/partial,unpacked}
cd "$4"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main" > sources.list
options=(-o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=/dev/null -o APT::Sandbox::User=
         -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD" -o Dir::Cache::archives="$PWD/archives")
apt-get -qq "${options[@]}" update
found=$(apt-cache "${options[@]}" madison "$package" | awk -v version="$version" 'index($3, version) == 1 && !seen++ {print $3}')
[ -n "$found" ] || { echo "Debian's $suite has no $package $version" >&2; exit 1; }
cd archives
rm -f ./*.deb
apt-get -qq "${options[@]}" download "$package=$found"
dpkg -x ./*.deb ../unpacked
