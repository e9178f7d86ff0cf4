#!/usr/bin/env bash
# Checks the product for other systems, without the features that tests add to its dependencies:
#
#   cross/check.sh types     for a 32-bit board with musl, as `cargo check` does
#   cross/check.sh doc       the crates' documentation for that board; fails on a warning
#   cross/check.sh client    the client's types for macOS and Windows; fails on a warning, and needs no SDK
#
# Unlike build.sh it uses stable flags and the profile `dev`, so it shares macros and build scripts with the tests' build.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=${CORACLE_CROSS_TOOLS:-$PWD/target/cross-tools}
export RUSTDOC=$PWD/cross/rustdoc-check.sh

# Puts the metadata of the standard library for `target` into `sysroot`, by checking an empty crate.
make_sysroot() {
  local crate=$sysroot.new libraries=lib/rustlib/$target/lib
  cross/rust-src.sh "$tools/rust-src"
  mkdir -p "$crate"/{src,"$libraries"}
  touch "$crate/src/lib.rs"
  printf '[workspace]\n[package]\nname = "empty"\nedition = "2024"\n' > "$crate/Cargo.toml"

  RUSTC_BOOTSTRAP=1 cargo check --manifest-path "$crate/Cargo.toml" --target-dir "$crate/target" --target "$target" -Zbuild-std
  mv "$crate/target/$target"/debug/build/*/*/out/*.rmeta "$crate/$libraries"
  mv "$crate" "$sysroot"
}

targets=(armv7-unknown-linux-musleabihf)
case ${1:-} in
  types) command=(check --features coracle-cli/witness --bins) ;;
  doc) command=(doc --features coracle-cli/witness --lib --no-deps --document-private-items --keep-going) ;;
  client) command=(check --package coracle-laptop --config "build.warnings = 'deny'") targets=(aarch64-apple-darwin x86_64-pc-windows-gnu) ;;
  *) echo "usage: cross/check.sh types|doc|client" >&2; exit 2 ;;
esac
if [ "$1" != client ]; then
  libcontainer=$(cross/patch-libcontainer.sh "$tools")
  command+=(--config "$libcontainer")
fi

# A setting for ring's library replaces its build script, which would need a C compiler for the target.
ring=$(sed -n '/^name = "ring"$/{n; s/version = "\(.*\)"/ring_core_\1_/; y/./_/; p}' Cargo.lock)

for target in "${targets[@]}"; do
  sysroot=$tools/sysroot-$target-$(rustc --version | cut -d ' ' -f 2)
  if [ ! -d "$sysroot" ]; then
    echo "adding the target $target to your Rust toolchain, unless it has it" >&2
    if rustup target add "$target" 2> /dev/null; then sysroot=$(rustc --print sysroot); else make_sysroot; fi
  fi

  command+=(--target "$target" --config "target.$target.$ring.rustc-link-lib = []"
    --config "target.$target.rustflags = ['--sysroot=$sysroot']"
    --config "target.$target.rustdocflags = ['--sysroot=$sysroot', '-Dwarnings', '-Arustdoc::private_intra_doc_links']")
done
cargo "${command[@]}" --locked
