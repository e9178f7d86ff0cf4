#!/bin/sh
{ # The shell reads up to the closing brace first, so a truncated download of this script runs nothing.
set -eu

usage() {
  cat <<'TEXT'
Installs or upgrades Coracle, prepares the host, and starts the node. It is safe to repeat.

  sudo sh install.sh [OPTION...] [FLAG OF `coracle up`...]

  --from URL|DIRECTORY   where SHA256SUMS and the packages are; default: beside this script, or its release
  --join SERVER          join this cluster instead of creating one
  --token TOKEN          from `sudo coracle token create` on that server; default: $CORACLE_TOKEN
  --inspect              only print the package for this host and the data directory
  --no-start             neither enable nor start the service
  --unattended           start even if `coracle doctor` fails, and do not wait for the node;
                         with --config, write an error to coracle-status.txt beside that file
TEXT
}

# cross/downloads.sh fills this in for a published release.
RELEASE_URL=''
OPTIONS_FILE=/etc/coracle/options
# Not in /tmp, which may be in memory or forbid programs.
WORK=/var/cache/coracle-install
# Exists from the first change to the last, so that a later run finishes an interrupted one.
UNFINISHED=$WORK.unfinished
START_SECONDS=${CORACLE_START_SECONDS:-120}
# A caller that does the reboot itself names a file, which is created if the host needs one.
REBOOT_FILE=${CORACLE_REBOOT_FILE:-}
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin

from='' flags='' token=${CORACLE_TOKEN:-}
inspect=no start=yes unattended=no
stage=checking reason='' needs_reboot=no has_new_options=no

say() { printf 'install: %s\n' "$*"; }
fail() { reason=$*; exit 1; }
has() { command -v "$1" > /dev/null 2>&1; }
# version_of BINARY: fails if the binary does not run.
version_of() { printed=$("$1" version --client 2> /dev/null) && [ -n "$printed" ] && echo "${printed#*: v}"; }
# setting NAME: prints a variable of the service.
setting() { [ ! -e $OPTIONS_FILE ] || sed -n "s/^$1=//p" $OPTIONS_FILE | tail -n 1 | tr -d "\"'\r"; }
# value_of FLAG FLAGS
value_of() { printf ' %s\n' "$2" | sed -n "s/.* $1[ =]\([^ ]*\).*/\1/p"; }

parse_arguments() {
  while [ $# -gt 0 ]; do
    case $1 in
      --from | --token) [ -n "${2:-}" ] || fail "$1 needs a value" ;;
    esac
    case $1 in
      --help | -h) usage; exit ;;
      --from) from=$2; shift ;;
      --from=*) from=${1#*=} ;;
      --token) token=$2; shift ;;
      --token=*) token=${1#*=} ;;
      --inspect) inspect=yes ;;
      --no-start) start=no ;;
      --unattended) unattended=yes ;;
      '' | *[[:space:]\"\'\\\$\`]*) fail "the service cannot pass on '$1'; put that option into a file for --config" ;;
      *) flags="${flags:+$flags }$1" ;;
    esac
    shift
  done

  token=$(printf %s "$token" | tr -d ' \r\n')
  case $token in *[!A-Za-z0-9:.]*) fail "this is not a token of 'coracle token create'" ;; esac
  case $(value_of --config "$flags") in '' | /*) ;; *) fail "--config needs an absolute path" ;; esac

  if [ -z "$from" ] && [ -f "$0" ] && [ -e "$(dirname "$0")/SHA256SUMS" ]; then from=$(dirname "$0"); fi
  from=${from:-$RELEASE_URL}
  [ -n "$from" ] || fail "there is no SHA256SUMS beside this script; name its place with --from URL or --from DIRECTORY"
}

# Sets `arch`, and `debian` if there is a Debian package for the system.
choose_architecture() {
  # The system decides, because a 32-bit Raspberry Pi OS may have a 64-bit kernel.
  debian=$(dpkg --print-architecture 2> /dev/null) && has apt-get || debian=''
  case ${debian:-$(uname -m)} in
    amd64 | x86_64) arch=x86_64 ;;
    arm64 | aarch64) arch=aarch64 ;;
    riscv64) arch=riscv64 ;;
    armhf | armv7* | armv8l) arch=armv7 ;;
    armel | armv6*) arch=armv6 debian='' ;;
    *) fail "Coracle does not run on ${debian:-$(uname -m)}" ;;
  esac
  if [ "$debian" = armhf ] && [ "$(uname -m)" = armv6l ]; then arch=armv6 debian=armhf-armv6; fi
}

inspect_host() {
  if [ -d /run/systemd/system ]; then init=systemd
  elif has openrc-run; then init=openrc
  else init=none
  fi

  # An installation from the archive or in a card's image stays one.
  binary=/usr/bin/coracle
  if [ -z "$debian" ] || [ $init = openrc ] || [ -e /usr/local/bin/coracle ]; then
    binary=/usr/local/bin/coracle debian=''
  fi

  options=$(setting CORACLE_OPTIONS)
  # A flag for another data directory must not hide the node that the host has.
  find_data_dir "$options"
  has_node || find_data_dir "${flags:-$options}"
}

# find_data_dir FLAGS: sets `config` and `data_dir`.
find_data_dir() {
  config=$(value_of --config "$1")
  data_dir=$(value_of --data-dir "$1")
  if [ -z "$data_dir" ] && [ -f "$config" ]; then
    data_dir=$(sed -n "s/^data-dir *= *[\"']\([^\"']*\).*/\1/p" "$config")
  fi
  data_dir=${data_dir:-/var/lib/coracle}
}

has_node() { [ -e "$data_dir/cluster.json" ]; }

# fetch FILE
fetch() {
  case $from in
    *://*)
      if has curl; then
        curl -fsSL --connect-timeout 30 --speed-time 60 --speed-limit 1 -o "$WORK/$1" "${from%/}/$1"
      else
        wget -q -T 60 -O "$WORK/$1" "${from%/}/$1"
      fi
      ;;
    *) cp "$from/$1" "$WORK/$1" ;;
  esac 2> $WORK/error || fail "cannot get $1 from $from: $(cat $WORK/error)"
}

# listed PATTERN: prints the checksum and name of the newest such file.
listed() { tr -d '\r*' < $WORK/SHA256SUMS | grep -E "^[0-9a-f]{64} +$1\$" | sort -V -k 2 | tail -n 1; }

# Sets `package`, and `entry` to its line in SHA256SUMS.
choose_package() {
  fetch SHA256SUMS
  if [ -n "$debian" ]; then
    entry=$(listed "coracle_[^/ ]*_$debian\.deb")
    [ -n "$entry" ] || entry=$(listed "coracle_[^/ ]*_$debian-armv6\.deb")
  else
    entry=$(listed "coracle-[^/ ]*-$arch\.tar\.gz")
  fi
  [ -n "$entry" ] || fail "SHA256SUMS in $from lists no package for this system, which needs $arch"
  package=${entry##* }
}

download() {
  say "getting $package"
  fetch "$package"
  [ "$(sha256sum < "$WORK/$package")" = "${entry%% *}  -" ] || fail "$package is incomplete or damaged: its checksum is wrong"
}

# Sets `candidate` and `version`.
try_binary() {
  mkdir $WORK/files
  if [ -n "$debian" ]; then
    candidate=$WORK/files/usr/bin/coracle
    dpkg-deb --extract "$WORK/$package" $WORK/files
  else
    candidate=$WORK/files/${package%.tar.gz}/coracle
    tar -xzf "$WORK/$package" -C $WORK/files
  fi || fail "cannot unpack $package in $WORK"
  version=$(version_of "$candidate") || fail "the binary in $package does not run on this $(uname -m) system"
}

check_flags() {
  if has_node; then
    for flag in $flags; do
      case " $options " in *" $flag "*) continue ;; esac
      fail "this host has a node already, without '$flag'. To change its flags, edit $OPTIONS_FILE." \
        "To join another cluster, first stop the service and run 'sudo coracle reset'"
    done
    return
  fi

  # shellcheck disable=SC2086 # The service splits them too.
  refusal=$("$candidate" up $flags --help 2>&1 > /dev/null) || fail "${refusal#error: }"
  [ -z "$config" ] || return 0
  if [ -n "$(value_of --join "${flags:-$options}")" ]; then
    [ -n "$token$(setting CORACLE_TOKEN)$(value_of --token "$options")" ] ||
      fail "--join needs --token; 'sudo coracle token create' on the server prints one"
  else
    [ -z "$token" ] || fail "--token needs --join with the address of a server"
  fi
}

# At its first boot, a board may be running its own updates.
apt_get() { DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o DPkg::Lock::Timeout=300 "$@"; }

install_nftables() {
  ! has nft || return 0
  say "installing nftables"
  if has apt-get; then
    [ ! -e $UNFINISHED ] || dpkg --configure --pending || true
    apt_get update || true
    apt_get install --no-remove --no-install-recommends nftables
  else
    has apk && apk add nftables
  fi || fail "cannot install the package nftables, which a node needs"
}

needs_package() {
  installed=$(version_of "$binary") || return 0
  if [ "$(printf '%s\n' "$installed" "$version" | sed 's/-/~/' | sort -V | tail -n 1 | tr '~' -)" != "$version" ]; then
    say "keeping Coracle $installed, which is newer than $version"
    return 1
  fi
  if [ -e $UNFINISHED ] || [ ! -e $OPTIONS_FILE ] || ! cmp -s "$candidate" "$binary"; then return 0; fi
  say "Coracle $version is installed already"
  return 1
}

# Both ways replace the binary by a rename, and a running node goes back to the old one if it fails with the new.
install_package() {
  if [ -n "$debian" ]; then
    rm "$candidate"
    # apt waits for the lock, but only dpkg goes on after an interruption.
    apt_get check > /dev/null 2>&1 || true
    CORACLE_INSTALLER=1 dpkg --force-confold --install "$WORK/$package"
  else
    CORACLE_INSTALLER=1 sh "${candidate%/*}/install.sh"
  fi 9>&- 2> $WORK/error || fail "cannot install $package: $(cat $WORK/error)"
  cat $WORK/error >&2
  sync
}

# Changes both variables in one step, because a node with only some of its options might create a cluster.
write_options() {
  if has_node || [ -z "$flags$token" ]; then return; fi
  flags=${flags:-$options}
  if [ -z "$token" ] && [ -n "$(value_of --join "$flags")$config" ]; then token=$(setting CORACLE_TOKEN); fi
  [ "$flags $token" != "$options $(setting CORACLE_TOKEN)" ] || return 0

  mkdir -p ${OPTIONS_FILE%/*}
  others=$([ ! -e $OPTIONS_FILE ] || sed '/^CORACLE_OPTIONS=/d; /^CORACLE_TOKEN=/d' $OPTIONS_FILE)
  # A witness has no --role, so this board was one before its reset.
  [ -z "$(value_of --role "$flags")" ] || others=$(printf '%s\n' "$others" | sed '/^CORACLE_COMMAND=/d')
  (umask 077 && printf '%s\nCORACLE_OPTIONS="%s"\nCORACLE_TOKEN=%s\n' "$others" "$flags" "$token" > $OPTIONS_FILE.new)
  sync
  mv $OPTIONS_FILE.new $OPTIONS_FILE
  has_new_options=yes
}

prepare_host() {
  say "running 'coracle doctor --fix'"
  is_well=yes
  "$binary" doctor --fix --data-dir "$data_dir" > $WORK/doctor || is_well=no
  # The last line asks for the reboot.
  sed '/^ok /d; /^FAIL.*: reboot$/d' $WORK/doctor

  if grep -q '^FAIL.*: reboot$' $WORK/doctor; then
    if [ -n "$REBOOT_FILE" ]; then touch "$REBOOT_FILE"; else needs_reboot=yes; fi
    touch /run/reboot-required
    [ "$(grep -c '^FAIL' $WORK/doctor)" != 1 ] || is_well=yes
  fi
  [ $is_well = yes ] || [ $unattended = yes ] || has_node ||
    fail "the node was not started. Fix the lines with FAIL, or add --unattended to start it anyway"
}

start_service() {
  action=start
  [ $has_new_options = no ] || action=restart
  case $init in
    systemd) systemctl --quiet enable coracle && systemctl --no-block $action coracle ;;
    openrc) rc-update --quiet add coracle default && rc-service coracle $action ;;
    none) fail "neither systemd nor OpenRC runs here; start the node with 'sudo coracle up${flags:+ $flags}'" ;;
  esac 9>&- || fail "cannot start the service"
}

# The node's last error, or else the end of its log.
last_error() {
  case $init in
    systemd) journalctl --quiet --unit coracle --since "@$started" --lines 100 --output cat ;;
    openrc) tail -n 100 /var/log/coracle.log ;;
  esac > $WORK/log || true
  grep '^error: ' $WORK/log | tail -n 1 | grep . || tail -n 5 $WORK/log
}

# Not the wall clock, which jumps when a board first learns the time.
uptime_seconds() { cut -d . -f 1 /proc/uptime; }

# A server answers requests, and an agent listens for those of `get --local`.
is_up() {
  if [ -e "$data_dir/admin.kubeconfig" ]; then
    timeout 30 "$binary" get serviceaccount default --kubeconfig "$data_dir/admin.kubeconfig" > /dev/null 2>&1
  else
    grep -qF " ${data_dir%/}/replica/" /proc/net/unix
  fi
}

await_node() {
  say "waiting for the node"
  deadline=$(($(uptime_seconds) + START_SECONDS)) shown=''
  until is_up; do
    error=$(last_error)
    [ "$(uptime_seconds)" -lt $deadline ] || fail "the node is not up yet, and its service keeps trying. Its log says: $error"
    case $error in "$shown") ;; error:*) say "the node tries again after this $error"; shown=$error ;; esac
    sleep 1
  done
  say "the node is up; 'sudo coracle status' on a server shows the cluster"
}

describe_state() {
  case $stage in
    checking | downloading) echo "Nothing was changed." ;;
    *)
      if installed=$(version_of "$binary"); then
        echo "Coracle $installed is installed, and its binary works. It is safe to run this command again."
      else
        echo "Coracle is not installed. It is safe to run this command again."
      fi
      ;;
  esac
}

finish() {
  code=$?
  set +e
  [ $stage = checking ] || rm -rf $WORK
  [ $needs_reboot = no ] || say "reboot now to enable the memory cgroup: sudo reboot"
  [ $code != 0 ] || return

  reason=${reason:-a command has failed} state=$(describe_state) config=$(value_of --config "$flags")
  if [ $unattended = yes ] && [ -n "$config" ]; then
    (umask 077 && printf '%s\r\n' "The installation has failed." "" "$reason" "$state" > "$(dirname "$config")/coracle-status.txt")
    sync
  fi
  say "$reason" >&2
  say "$state" >&2
}

main() {
  set -f
  umask 022
  trap finish EXIT
  trap 'fail interrupted' HUP INT PIPE TERM
  parse_arguments "$@"
  [ "$(uname -s)" = Linux ] || fail "a node needs Linux"
  [ "$(id -u)" = 0 ] || fail "run this as root, with sudo"
  exec 9> /run/coracle-install.lock
  ! has flock || flock -n 9 || fail "another installation is running"
  choose_architecture
  inspect_host

  stage=downloading
  rm -rf $WORK
  mkdir -p $WORK
  choose_package
  [ $inspect = no ] || { printf 'package=%s\ndata-dir=%s\n' "$package" "$data_dir"; return; }
  download
  try_binary
  check_flags

  stage=installing
  if needs_package; then
    touch $UNFINISHED
    install_nftables
    install_package
    rm $UNFINISHED
  fi
  install_nftables
  write_options
  prepare_host
  [ $start = yes ] || { say "to start the node, run this command without --no-start"; return; }

  started=$(date +%s)
  start_service
  [ $unattended = yes ] || [ "$(setting CORACLE_COMMAND)" = witness ] || await_node
}

main "$@" < /dev/null
}
