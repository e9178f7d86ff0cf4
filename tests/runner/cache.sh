# shellcheck shell=bash
# Keeps tools and built dependencies between runs of CI. Our own crates are never kept: cargo judges them by their files'
# times, which mean nothing in another checkout.

# A change to these starts a new cache, so that nothing outdated piles up.
cache_key() {
  { grep '^checksum' Cargo.lock
    # A new crate of ours changes no dependency.
    sed '/^coracle-/d' Cargo.toml
    cat rust-toolchain.toml .cargo/config.toml cross/*.patch tests/runner/tools.sh /etc/os-release
  } | sha256sum | cut -c 1-16
}

# Sets `cache`, and locks it with descriptor 9. Fails if there is none to use.
open_cache() {
  local root=${CORACLE_CI_CACHE-${XDG_CACHE_HOME:-$HOME/.cache}/coracle} other
  [ -n "$root" ] && mkdir -p "$root" && root=$(realpath "$root") && exec 9> "$root/lock" && flock --nonblock 9 || return
  cache=$root/coracle-ci-$(cache_key)
  for other in "$root"/coracle-ci-*; do
    [ "$other" = "$cache" ] || rm -rf --one-file-system "$other"
  done
  mkdir -p "$cache" && export CORACLE_TOOLS=$cache/tools CORACLE_CROSS_TOOLS=$cache/cross-tools
}

restore_dependencies() {
  [ -e "$cache/dependencies.tar" ] || { echo "ci: the cache has no dependencies yet"; return; }
  if [ "$(cksum < "$cache/dependencies.tar")" = "$(cat "$cache/checksum")" ] && tar -xf "$cache/dependencies.tar"; then
    echo "ci: took the built dependencies from the cache"
  else
    echo "ci: the cached dependencies are damaged, and are built again"
    rm -rf --one-file-system target "$cache/dependencies.tar"
  fi
}

# Cargo builds in build/PACKAGE/HASH. The directories in there get a new time when it builds again.
list_dependencies() {
  find target -maxdepth 6 -regextype posix-extended \
    -name '*coracle*' -prune -o -type d -regex 'target/([^/]+/)?debug/build(/[^/]+){3}' -print | LC_ALL=C sort
}

save_dependencies() {
  local archive=$cache/dependencies.tar
  [[ -d target && (! -e $archive || -n $(list_dependencies | xargs -I PATH find PATH -prune -newer "$archive")) ]] || return 0
  # Cargo compares times to the nanosecond, which only this format keeps.
  if list_dependencies | tar --format=posix -cf "$archive.new" -T - && cksum < "$archive.new" > "$cache/checksum"; then
    mv "$archive.new" "$archive"
  else
    echo "ci: cannot save the dependencies"
    rm -f "$archive.new"
  fi
}
