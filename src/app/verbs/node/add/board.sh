# shellcheck shell=sh
# The board's side of `coracle node add`. It runs as root, and serves the requests on its standard input.
#
# A request is a line `VERB COUNT` and a line for each argument. An answer is `<coracle:NAME BASE64>`, and the last one
# has the name `done`. All other output is for the user. A failure ends the script.
set -eu
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin

# Not in /tmp, which may be in memory.
FILES_PREFIX=/var/cache/coracle-add
# Names the cluster to which this board is being added, so that a later run finishes an interrupted one.
UNFINISHED=/var/cache/coracle-add.unfinished
UNFINISHED_MINUTES=1440
INSTALL_LOCK=/run/coracle-install.lock
INSTALL_LOCK_SECONDS=900

files=$FILES_PREFIX-$$

answer() { printf '<coracle:%s %s>' "$1" "$(printf %s "${2:-}" | base64 | tr -d '\n')"; }
# answer_file NAME PATH: a missing file gets no answer.
answer_file() {
  [ -e "$2" ] || return 0
  content=$(cat "$2")
  answer "$1" "$content"
}

# process_named PATTERN: prints the name of one such process.
process_named() { cat /proc/[0-9]*/comm 2> /dev/null | grep -xE "$1" | head -n 1; }

# A service that keeps failing counts too.
is_node_started() {
  [ -z "$(process_named coracle)" ] || return 0
  if [ -d /run/systemd/system ]; then
    case $(systemctl is-active coracle) in inactive | failed | unknown) return 1 ;; esac
  else
    [ -e /run/openrc/started/coracle ]
  fi
}

# The install script of an interrupted run may still be at work.
await_other_installation() {
  [ -e $INSTALL_LOCK ] && command -v flock > /dev/null || return 0
  seconds=0
  until flock -n $INSTALL_LOCK true || [ $seconds = $INSTALL_LOCK_SECONDS ]; do
    [ $seconds != 0 ] || echo "Waiting for another installation on this board."
    seconds=$((seconds + 1))
    sleep 1
  done
}

# receive NAME BYTES
do_receive() {
  answer 'done'
  head -c "$2" > "$files/$1"
}

# inspect FLAG...
do_inspect() {
  await_other_installation
  found=$(sh "$files/install.sh" --inspect "$@")
  data_dir=$(printf '%s\n' "$found" | sed -n 's/^data-dir=//p')

  answer package "$(printf '%s\n' "$found" | sed -n 's/^package=//p')"
  answer other-kubelet "$(process_named 'k3s|k3s-server|k3s-agent|k0s|kubelet|kubelite')"
  if is_node_started; then answer started; fi
  # The user may have finished it by hand, and then the board is in use.
  [ ! -e $UNFINISHED ] || find $UNFINISHED -mmin +$UNFINISHED_MINUTES -exec rm {} +
  answer_file unfinished $UNFINISHED
  answer_file boot-id /proc/sys/kernel/random/boot_id
  do_identify
}

do_identify() {
  answer_file membership "$data_dir/cluster.json"
  answer_file authorities "$data_dir/identity/trusted.crt"
}

# begin CLUSTER
do_begin() {
  printf %s "$1" > $UNFINISHED
  sync
}

# install TOKEN SECONDS FLAG...: other users can read a process's arguments, but not its environment.
do_install() {
  token=$1 seconds=$2
  shift 2
  if ! CORACLE_TOKEN=$token CORACLE_START_SECONDS=$seconds CORACLE_REBOOT_FILE=$files/reboot sh "$files/install.sh" "$@"; then
    [ -e "$data_dir/cluster.json" ] || is_node_started || rm -f $UNFINISHED
    exit 1
  fi
  answer_file reboot "$files/reboot"
}

do_kubeconfig() {
  content=$(coracle kubeconfig --data-dir "$data_dir" < /dev/null)
  answer kubeconfig "$content"
}

do_finish() { rm -f $UNFINISHED; }

# The answer comes first, because the reboot may cut the connection.
do_reboot() {
  # Once the record is gone, no later run would reboot.
  trap '' PIPE
  rm -rf "$files" $UNFINISHED
  sync
  answer 'done' || true
  reboot < /dev/null
  exit
}

main() {
  trap 'rm -rf "$files"' EXIT
  trap 'exit 1' HUP INT PIPE TERM
  # A power cut leaves the files of a run behind. An interrupted run may still need its own.
  for old in "$FILES_PREFIX"-*; do
    if [ "$old" = "$files" ] || [ ! -d "/proc/${old##*-}" ]; then rm -rf "$old"; fi
  done
  (umask 077 && mkdir -p "$files")
  answer 'done'

  while read -r verb count; do
    set --
    while [ $# -lt "$count" ]; do
      IFS= read -r argument
      set -- "$@" "$argument"
    done

    "do_$verb" "$@"
    answer 'done'
  done
}

main
