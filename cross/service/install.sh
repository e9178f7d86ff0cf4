#!/bin/sh
# Installs the Coracle binary next to this script as a service. Needs no network.
#
#   sudo ./install.sh                      install or update; restarts the node if it was running
#   sudo ./install.sh --start              … and start the node, now and at each boot
#   sudo ./install.sh --uninstall          remove the node and all its data; a script adds --yes --destroy-volumes
set -eu
cd "$(dirname "$0")"
say() { echo "install: $*"; }
stop_with() { echo "install: $*" >&2; exit 1; }
[ "$(id -u)" = 0 ] || stop_with "run it as root: sudo ./install.sh"

binary=/usr/local/bin/coracle unit=/etc/systemd/system/coracle.service openrc=/etc/init.d/coracle
share=/usr/local/share
man=$share/man/man1
bash_completion=$share/bash-completion/completions/coracle
zsh_completion=$share/zsh/site-functions/_coracle
fish_completion=$share/fish/vendor_completions.d/coracle.fish
remove_help() { rm -f "$man/coracle.1.gz" "$man"/coracle-*.1.gz "$bash_completion" "$zsh_completion" "$fish_completion"; }

if [ -d /run/systemd/system ]; then init=systemd
elif command -v openrc-run >/dev/null 2>&1; then init=openrc
else init=none
fi
service() { # restart|stop
  case $init in
    systemd) systemctl "$1" coracle ;;
    openrc) rc-service coracle "$1" ;;
  esac
}
runs() {
  case $init in
    systemd) systemctl --quiet is-active coracle ;;
    openrc) rc-service --quiet coracle status >/dev/null 2>&1 ;;
    none) false ;;
  esac
}

if [ "${1:-}" = --uninstall ]; then
  [ -x "$binary" ] || stop_with "there is no $binary: nothing is installed"
  shift
  [ "$init" = none ] || service stop 2>/dev/null || true
  # The small program for witnesses cannot reset; the one of this archive can.
  reset=$binary
  "$binary" reset --help >/dev/null 2>&1 || reset=./coracle
  "$reset" reset "$@" || stop_with "the node could not be reset; nothing else was removed"
  case $init in
    systemd) systemctl --quiet disable coracle 2>/dev/null || true ;;
    openrc) rc-update --quiet del coracle 2>/dev/null || true ;;
  esac
  rm -f "$binary" "$binary.new" "$binary.next" "$binary.previous" "$binary.previous.new" "$unit" "$openrc" /var/log/coracle.log
  remove_help
  # rm would empty a stick or a share that is mounted there. Its --one-file-system misses bind mounts, and busybox lacks it.
  mounts=$(cut -d ' ' -f 5 /proc/self/mountinfo) etc=$(cd /etc && pwd -P)
  if printf '%s\n' "$mounts" | grep -q -e "^$etc/coracle\$" -e "^$etc/coracle/"; then
    say "/etc/coracle stays, because a file system is mounted in it"
  else
    rm -rf /etc/coracle
  fi
  [ "$init" != systemd ] || systemctl daemon-reload
  say "Coracle was removed from this machine"
  exit 0
fi

case ${1:-} in ''|--start) ;; *) stop_with "unknown option $1; see the head of this script" ;; esac
sha256sum -c SHA256SUMS >/dev/null || stop_with "a file is damaged: copy the archive again"
# Check that the binary runs here before it replaces the old one.
version=$(./coracle version --client 2>&1) || stop_with "this binary does not run on $(uname -m): use the archive for this board"

ran=no
if runs; then ran=yes; fi
mkdir -p /etc/coracle "$(dirname "$binary")"
# Copy, sync and rename, so that a power cut leaves either the old or the new binary.
cp coracle "$binary.new"
chmod 755 "$binary.new"
sync "$binary.new" 2>/dev/null || sync
mv "$binary.new" "$binary"
[ "$ran" = no ] || CORACLE_UPGRADE_FROM_PACKAGE=1 "$binary" upgrade --binary "$binary"
# Not every small system has install(1).
put() { cp "$1" "$2.new" && chmod "$3" "$2.new" && mv "$2.new" "$2"; }
[ -e /etc/coracle/options ] || put options /etc/coracle/options 600
case $init in
  systemd) put coracle.service "$unit" 644; systemctl daemon-reload ;;
  openrc) put coracle.openrc "$openrc" 755 ;;
  none) say "neither systemd nor OpenRC runs here: start the node yourself with 'coracle up'" ;;
esac
# put_for PROGRAM FILE PATH: installs a file only if the program that reads it is there, because small systems have little flash.
put_for() { ! command -v "$1" >/dev/null 2>&1 || { (umask 022 && mkdir -p "${3%/*}") && put "$2" "$3" 644; }; }
put_help() {
  remove_help || return
  for page in man/*; do put_for man "$page" "$man/${page#man/}" || return; done
  put_for bash completions/coracle.bash "$bash_completion" &&
    put_for zsh completions/coracle.zsh "$zsh_completion" &&
    put_for fish completions/coracle.fish "$fish_completion"
}
put_help || say "man pages or completions are missing; the node does not need them"
say "installed: $version"
if [ "${1:-}" = --start ]; then
  case $init in
    systemd) systemctl --quiet enable coracle ;;
    openrc) rc-update --quiet add coracle default ;;
    none) exit 0 ;;
  esac
fi
if [ "$ran" = yes ] || [ "${1:-}" = --start ]; then
  # Do not wait until the node is ready: that may depend on other servers.
  case $init in systemd) systemctl --no-block restart coracle ;; *) service restart ;; esac
  say "the node is starting; 'coracle doctor' checks this machine for problems"
elif [ -n "${CORACLE_INSTALLER:-}" ]; then
  : # The script that has downloaded this archive takes the next steps.
elif [ "$init" = none ]; then
  say "next: 'coracle doctor', then 'coracle up'"
else
  say "next: 'coracle doctor', then options in /etc/coracle/options, then 'install.sh --start'"
fi
