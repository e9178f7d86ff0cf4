# shellcheck shell=bash
# Makes minimal roots of the newest stable Debian, for fresh.sh, kernel.sh and wine.sh. Needs root and mmdebstrap.

SUITE=trixie
BASE_PACKAGES=ca-certificates,git,mount,passwd,sudo
# Not in the checkout, where root's files would make `cargo clean` fail.
ROOTS=$(realpath -m "${CORACLE_DEBIAN_ROOTS:-/var/cache/coracle-debian}")

fail() { echo "${0##*/}: $*" >&2; exit 2; }

# lock NAME: holds the lock until this shell ends.
lock() {
  [ "$EUID" = 0 ] || fail "this needs root"
  # The roots have setuid programs and a sudo without password, which the host's users must not reach.
  install -d -m 700 "$ROOTS/$SUITE"
  exec 8> "$ROOTS/$SUITE/$1.lock"
  flock --nonblock 8 || { echo "waiting for another run that uses $ROOTS/$SUITE/$1" >&2; flock 8; }
}

# Mounts are made only in namespaces, so they are not visible here.
remove() { rm -rf --one-file-system "$@"; }

# is_cached DIRECTORY RECIPE: a cache expires after a week, to follow Debian's updates.
is_cached() { [[ -e $1.recipe && -d $1 && $(< "$1.recipe") = "$2" && -n $(find "$1.recipe" -mtime -7) ]]; }

apt_network_settings() { apt-config dump --no-empty | sed -nE '/^Acquire::(https?::|Check-|Retries|ForceIPv)/Ip'; }

# copy_network_settings ROOT: lets it reach the package registries as the host does.
copy_network_settings() {
  local path
  for path in /etc/{hosts,resolv.conf,pip.conf,ssl/certs/ca-certificates.crt} /usr/local/share/ca-certificates; do
    [ ! -e "$path" ] || cp --recursive --dereference --remove-destination --no-target-directory "$path" "$1$path"
  done
  echo "127.0.1.1 $HOSTNAME" >> "$1/etc/hosts"
  apt_network_settings > "$1/etc/apt/apt.conf.d/99mmdebstrap"

  # sudo reads this file too.
  env | sed -nE '/^((https?|no)_proxy|PIP_(INDEX_URL|EXTRA_INDEX_URL|DEFAULT_TIMEOUT))=/Ip' > "$1/etc/environment"
}

# new_root DIRECTORY: replaces it with a copy of the pristine root.
new_root() (
  local pristine=$ROOTS/$SUITE/pristine
  lock pristine
  if ! is_cached "$pristine" "$BASE_PACKAGES"; then
    echo "installing Debian $SUITE in $pristine" >&2
    remove "$pristine"{,.recipe}
    apt_network_settings > "$pristine.apt"
    unshare --mount mmdebstrap --quiet --mode=root --variant=apt --include="$BASE_PACKAGES" \
      --aptopt="$pristine.apt" --dpkgopt=force-unsafe-io "$SUITE" "$pristine"
    echo "$BASE_PACKAGES" > "$pristine.recipe"
  fi

  remove "$1"
  cp --archive --reflink=auto "$pristine" "$1"
  copy_network_settings "$1"
)
