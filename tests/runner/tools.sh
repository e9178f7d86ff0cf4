# shellcheck shell=bash disable=SC2034 # The callers use the lists.
# Installs the packages and tools that `dev` and the tests need. Uses host.sh.

BUILD_PACKAGES=(ca-certificates curl gcc libc6-dev)
NODE_PACKAGES=(nftables)
# For the tests that run on any host, for those with nodes, and for `./dev test-extended`.
TEST_PACKAGES=(busybox-static docker-registry e2fsprogs iproute2 openssl procps skopeo util-linux zstd)
NODE_TEST_PACKAGES=(bind9-dnsutils debian-archive-keyring file git iputils-ping mtools prometheus python3-venv runc xz-utils)
EXTENDED_PACKAGES=(chromium g++ iptables libclang-rt-19-dev patch shellcheck tinyproxy-bin)
ENDURANCE_PACKAGES=(busybox-static debian-archive-keyring e2fsprogs iproute2 openssl procps python3 runc util-linux)
CROSS_PACKAGES=(debian-archive-keyring git patch python3-venv)
BOARD_PACKAGES=(cpio e2fsprogs file procps qemu-user-static)
CARGO_DENY=0.19.0
PYTHON_LINTERS=(ruff==0.17.8 mypy==2.5.0)
KUBECTL_MINOR=32

for directory in cargo-deny kubectl restic/unpacked/usr pebble/unpacked/usr bind; do
  PATH=$PWD/target/tools/$directory/bin:$PATH
done
# Debian keeps nft and mkfs out of a user's path.
PATH=$PATH:/usr/sbin:/sbin

say() { echo "dev: $*" >&2; }
fail() { say "$@"; exit 1; }

install_packages() {
  if ! has dpkg-query; then
    say "this is not Debian or Ubuntu; you need the equivalents of: $*"
    return
  fi
  local package missing=() available=()
  for package in "$@"; do
    [[ $(dpkg-query -W -f '${Status}' "$package" 2> /dev/null) = *'ok installed'* ]] || missing+=("$package")
  done
  [ ${#missing[@]} -gt 0 ] || return 0
  has_root || { say "without root, apt cannot install: ${missing[*]}"; return; }
  say "installing with apt: ${missing[*]}"
  as_root apt-get update -qq || say "apt could not update all of its lists"
  for package in "${missing[@]}"; do
    if [[ $(LC_ALL=C apt-cache policy "$package") =~ Candidate:\ [0-9] ]]; then
      available+=("$package")
    else
      say "apt has no $package; install it another way, or what needs it cannot run"
    fi
  done
  [ ${#available[@]} -gt 0 ] || return 0
  # The tests start their own servers, so the packages must not start theirs.
  local policy=/usr/sbin/policy-rc.d
  # shellcheck disable=SC2016 # The inner shell expands them.
  as_root env DEBIAN_FRONTEND=noninteractive sh -ec '
    if [ ! -e "$0" ]; then
      trap "rm -f $0" EXIT
      trap exit INT TERM HUP
      printf "#!/bin/sh\nexit 101\n" > "$0" && chmod +x "$0"
    fi
    apt-get install -y -qq --no-install-recommends "$@" > /dev/null' "$policy" "${available[@]}" ||
    { say "apt has failed; what needs these packages cannot run"; return; }
  for package in "${available[@]}"; do
    case $package in docker-registry | prometheus)
      ! has systemctl || as_root systemctl disable --quiet "$package" ;;
    esac
  done
}

install_rust() {
  local version
  version=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
  has_version() { [[ $(RUSTUP_AUTO_INSTALL=0 rustc "$@" --version 2> /dev/null) = "rustc $version "* ]]; }
  PATH=${CARGO_HOME:-$HOME/.cargo}/bin:$PATH
  if has_version +stable; then
    export RUSTUP_TOOLCHAIN=stable
    return
  fi
  ! has_version || return 0
  if ! has rustup; then
    say "installing rustup in ${CARGO_HOME:-$HOME/.cargo}; your shell's settings stay as they are"
    mkdir -p target/tools
    curl -sSf -o target/tools/rustup-init "https://static.rust-lang.org/rustup/dist/$(uname -m)-unknown-linux-gnu/rustup-init"
    chmod +x target/tools/rustup-init
    target/tools/rustup-init -y --quiet --no-modify-path --default-toolchain none > /dev/null
  fi
  say "installing Rust $version"
  rustup toolchain install "$version" --profile minimal --component clippy,rustfmt --no-self-update
}

install_compilers() {
  install_packages "${BUILD_PACKAGES[@]}"
  has cc || fail "the build needs a C compiler: install ${BUILD_PACKAGES[*]}"
  install_rust
}

install_cargo_deny() {
  local tools=$PWD/target/tools/cargo-deny
  [ "$(cargo-deny --version 2> /dev/null)" != "cargo-deny $CARGO_DENY" ] || return 0
  say "installing cargo-deny $CARGO_DENY in target/tools"
  if has micromamba && micromamba create --quiet --yes --prefix "$tools" --channel conda-forge "cargo-deny=$CARGO_DENY"; then
    return
  fi
  say "compiling it, which takes minutes; micromamba would download it"
  RUSTC_WORKSPACE_WRAPPER='' cargo install --locked --debug --root "$tools" "cargo-deny@$CARGO_DENY"
}

has_kubectl() {
  local minor
  minor=$(kubectl version --client 2> /dev/null | sed -n 's/^Client Version: v1\.\([0-9]*\).*/\1/p') || true
  [ "${minor:-0}" -ge "$KUBECTL_MINOR" ]
}

# Debian 12 has 1.20, which is too old for the tests. That of Debian 13 exists for every architecture.
install_kubectl() {
  local tools=$PWD/target/tools/kubectl
  ! has_kubectl || return 0
  say "installing kubectl 1.$KUBECTL_MINOR in target/tools"
  if has micromamba && micromamba create --quiet --yes --prefix "$tools" --channel conda-forge "kubernetes-client=1.$KUBECTL_MINOR"; then
    return
  fi
  if has apt-get && cross/unpack-debian.sh trixie kubectl "1.$KUBECTL_MINOR" "$tools"; then
    mkdir -p "$tools/bin"
    mv "$tools/unpacked/usr/bin/kubectl" "$tools/bin"
  else
    say "install kubectl 1.$KUBECTL_MINOR or later another way, or the tests with nodes cannot run"
  fi
}

# Debian 12 has 0.14, which is too old.
install_restic() {
  local tools=$PWD/target/tools/restic
  [ ! -x "$tools/unpacked/usr/bin/restic" ] || return 0
  say "installing restic of Debian 13 in target/tools"
  cross/unpack-debian.sh trixie restic 0.18 "$tools" || say "install restic 0.17 or later another way, or the test of backups cannot run"
}

# Both are only unpacked, so that the machine gets no DNS service. bind9-dnsutils brings BIND's other libraries.
install_pebble_and_bind() {
  local pebble=$PWD/target/tools/pebble bind=$PWD/target/tools/bind
  if [ ! -x "$pebble/unpacked/usr/bin/pebble" ]; then
    say "installing pebble of Debian 13 in target/tools"
    cross/unpack-debian.sh trixie pebble 2.6 "$pebble" || say "install pebble 2.6 another way, or the tests of ACME cannot run"
  fi

  ! "$bind/bin/named" -v > /dev/null 2>&1 || return 0
  say "installing BIND in target/tools"
  rm -rf --one-file-system "$bind"
  mkdir -p "$bind/bin"
  download_bind() { (cd "$bind" && apt-get -qq -o APT::Sandbox::User= download bind9 bind9-libs); }
  if ! download_bind && ! { as_root apt-get update -qq && download_bind; }; then
    say "install BIND 9.18 or later another way, or the tests of ACME cannot run"
    return
  fi
  local package
  for package in "$bind"/*.deb; do dpkg -x "$package" "$bind"; done
  printf '#!/usr/bin/env bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$bind"/usr/lib/*-linux-* "$bind/usr/sbin/named" > "$bind/bin/named"
  chmod +x "$bind/bin/named"
}

install_python_linters() {
  local tools=target/tools/linters
  [ "$(cat "$tools/versions" 2> /dev/null)" != "${PYTHON_LINTERS[*]}" ] || return 0
  say "installing ${PYTHON_LINTERS[*]} in target/tools"
  python3 -m venv "$tools"
  "$tools/bin/python" -m pip install --quiet --no-input --disable-pip-version-check "${PYTHON_LINTERS[@]}"
  echo "${PYTHON_LINTERS[*]}" > "$tools/versions"
}

install_for_applications() {
  has micromamba || fail "install micromamba, which gets Argo CD, Traefik and Prometheus from conda-forge"
  install_packages "${BUILD_PACKAGES[@]}" "${NODE_PACKAGES[@]}" debian-archive-keyring e2fsprogs iproute2 mmdebstrap python3-venv
  install_kubectl
}
