#!/usr/bin/env bash
# Installs the standard library's sources for this version of rustc where cargo's build-std expects them.
# If rustup cannot get them, they come from Debian's package rust-src (trixie-backports). The machine's apt configuration is not changed.
#
#   cross/rust-src.sh DIRECTORY
set -euo pipefail
directory=$(realpath -m "$1")
library=$(rustc --print sysroot)/lib/rustlib/src/rust/library
[ -e "$library" ] && exit 0
echo "adding the component rust-src to your Rust toolchain" >&2
rustup component add rust-src 2> /dev/null && exit 0
version=$(rustc --version | cut -d' ' -f2)

"$(dirname "$0")/unpack-debian.sh" trixie-backports rust-src "$version" "$directory" ||
  { echo "install the sources of this toolchain with 'rustup component add rust-src'" >&2; exit 1; }
echo "linking $library to the sources in $directory" >&2
mkdir -p "$(dirname "$library")"
ln -sfn "$directory/unpacked/usr/src/rustc-$version/library" "$library"
