#!/usr/bin/env bash
# Tests cross/install.sh, each case in namespaces of its own:
#
#   sudo tests/install/test.sh [CASE…]
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."
. tests/install/host.sh

fail() { echo "FAILED: $*"; cat output; exit 1; }
says() { grep -qF -- "$1" output || fail "the output lacks '$1'"; }
# A session of its own lets a test signal the whole installation, as a terminal does. Background jobs inherit an ignored SIGINT.
run() { curl -fsS $URL/install.sh | setsid --wait env --default-signal sh -s -- "$@" > output 2>&1; }
succeeds() { run "$@" || fail "install.sh $* has failed"; }
# fails MESSAGE ARGUMENT…
fails() { ! run "${@:2}" || fail "install.sh ${*:2} has succeeded"; says "$1"; }
has_version() { [ "$(PATH=/usr/local/bin:$PATH coracle version)" = "Client Version: v$1" ] || fail "$1 is not installed"; }

# unchanged COMMAND…
unchanged() {
  changes > before
  "$@"
  changes | diff before - || fail "files have changed"
}

refuses() { unchanged fails "$@"; says "Nothing was changed"; }

test_second_run() {
  succeeds --join 192.0.2.1 --token K1::a.b --role agent
  grep -qx 'CORACLE_OPTIONS="--join 192.0.2.1 --role agent"' /etc/coracle/options
  grep -qx 'CORACLE_TOKEN=K1::a.b' /etc/coracle/options
  [ "$(stat -c %a /etc/coracle/options)" = 600 ]
  grep -q enable systemctl.log

  rm systemctl.log
  unchanged succeeds --join 192.0.2.1 --token K1::a.b --role agent
  unchanged succeeds --from dist
  ! grep restart systemctl.log || fail "the node was restarted"
  refuses "has a node already" --join 192.0.2.2 --token K2
  refuses "has a node already" --data-dir /var/lib/other
  unchanged succeeds --inspect --data-dir /var/lib/other
  says data-dir=/var/lib/coracle

  publish 1.10.0
  succeeds
  has_version 1.10.0
  grep -q 192.0.2.1 /etc/coracle/options
  rm dist/*1.10.0*
  publish 1.9.0
  unchanged succeeds
}

test_second_run_with_the_archive() { pretend '' aarch64; test_second_run; }

test_cut_script() {
  local size bytes
  size=$(stat -c %s dist/install.sh)
  for bytes in $(seq 11 199 $((size - 30))) $(seq $((size - 30)) $((size - 2))); do
    ! head -c "$bytes" dist/install.sh | sh > output 2>&1 || fail "$bytes bytes have run"
  done
  [ ! -e /run/coracle-install.lock ]
}

test_cut_downloads() {
  succeeds
  publish 2.0.0
  truncate -s -1 dist/*2.0.0*.deb
  refuses "incomplete or damaged"
  rm dist/*2.0.0*.deb
  refuses "cannot get coracle_2.0.0_arm64.deb"
  truncate -s 70 dist/SHA256SUMS
  refuses "lists no package"
  refuses "cannot get SHA256SUMS" --from $URL/nothing
}

test_interruption() {
  local signal version=1
  succeeds
  for signal in INT HUP KILL; do
    publish $((++version)).0.0
    program on-upgrade "kill -$signal 0"
    ! run 2> /dev/null || fail "$signal was ignored"
    [ $signal = KILL ] || says "its binary works"
    has_version $version.0.0

    rm on-upgrade systemctl.log
    # The lock is free once the signal has ended the last process.
    flock /run/coracle-install.lock true
    succeeds
    grep -q restart systemctl.log
  done
}

test_interruption_with_the_archive() { pretend '' aarch64; test_interruption; }

test_read_only_system() {
  succeeds
  publish 2.0.0
  mount --bind -o ro /usr/bin /usr/bin
  fails "Coracle 1.0.0 is installed, and its binary works"
  has_version 1.0.0
}

test_architectures() {
  pretend i386 x86_64
  refuses "does not run on i386"
  pretend armhf aarch64
  refuses "which needs armv7"

  publish 1.0.0 armv7 armhf
  publish 1.0.0 armv6 armhf-armv6
  succeeds
  says _armhf.deb
  pretend armhf armv6l
  succeeds
  says _armhf-armv6.deb
  ! dpkg --install dist/*_armhf.deb > output 2>&1 || fail "dpkg has installed ARMv7 on ARMv6"
  says "needs ARMv7"

  program on-version 'exit 126'
  refuses "does not run on this"
}

test_wrong_arguments() {
  refuses "needs --token" --join 192.0.2.1
  refuses "needs --join" --token K1
  refuses "needs a value" --token
  refuses "cannot pass on" --node-name 'a b'
  program on-up 'echo "error: no such option" >&2; exit 2'
  refuses "no such option" --unattended --config $LAB/coracle.toml
  grep -q "no such option" coracle-status.txt
}

test_doctor() {
  program on-doctor 'echo "FAIL  kernel: too old"; exit 1'
  fails "the node was not started"
  [ ! -e active ]
  program on-doctor 'echo "FAIL  cgroups: no memory - enabled: reboot"; exit 1'
  succeeds
  says "sudo reboot"
  CORACLE_REBOOT_FILE=$LAB/reboot succeeds
  [ -e reboot ]
}

test_refused_join() {
  program on-up true
  echo "error: the token has expired" > journal
  CORACLE_START_SECONDS=0 fails "the token has expired" --join 192.0.2.1 --token K1
  rm on-up
  succeeds --join 192.0.2.1 --token K2
  grep -qx CORACLE_TOKEN=K2 /etc/coracle/options
}

if [ "${1:-}" = --inside ]; then
  set -E
  trap 'fail "line $LINENO: $BASH_COMMAND"' ERR
  make_host
  publish 1.0.0
  "test_$2"
  exit
fi

names=("$@")
[ $# -gt 0 ] || mapfile -t names < <(compgen -A function test_)
for name in "${names[@]}"; do
  unshare --mount --net --pid --fork --mount-proc tests/install/test.sh --inside "${name#test_}"
  echo "ok: ${name#test_}"
done
