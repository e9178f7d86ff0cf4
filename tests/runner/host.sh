# shellcheck shell=bash
# Finds out what this host lacks, by trying it. `dev` calls this before it builds anything.

CAP_NET_ADMIN=12
# linux/proc_ns.h
PROC_PID_INIT_INO=$((0xEFFFFFFC))

has() { command -v "$1" > /dev/null; }

as_root() {
  if [ "$EUID" = 0 ]; then "$@"; else sudo "$@"; fi
}

# Asks for the password at most once.
has_root() {
  if [ -z "${root_answer:-}" ]; then
    root_answer=no
    if [ "$EUID" = 0 ] || sudo -n true 2> /dev/null || { has sudo && sudo -v; }; then root_answer=yes; fi
  fi
  [ "$root_answer" = yes ]
}

# isolated COMMAND…: runs it as root, in namespaces that end with it.
isolated() { as_root env "PATH=$PATH" unshare --mount --net --pid --fork "$@"; }

try_root() { has_root || { echo "you are not root, and cannot use sudo"; false; }; }

try_namespaces() {
  local capabilities
  isolated mount -t tmpfs trial "$1" || return
  capabilities=$(as_root sed -n 's/^CapEff:\s*//p' /proc/self/status)
  ((0x$capabilities >> CAP_NET_ADMIN & 1)) || { echo "root lacks CAP_NET_ADMIN"; false; }
}

try_cgroups() {
  local parent=/sys/fs/cgroup
  if [ ! -e $parent/cgroup.controllers ]; then
    parent+=/memory
  elif ! grep -qw memory $parent/cgroup.controllers; then
    echo "the memory controller is off; on a Raspberry Pi, add cgroup_enable=memory to cmdline.txt"
    return 1
  elif [ -e $parent/cgroup.type ] && grep -q . $parent/cgroup.procs; then
    # Only the host's root cgroup may have both processes and children with controllers. It alone has no type.
    echo "$parent is a container's cgroup, and has processes of its own"
    return 1
  fi
  as_root mkdir "$parent/coracle-trial-$$" && as_root rmdir "$parent/coracle-trial-$$"
}

try_overlayfs() {
  mkdir "$1"/{lower,upper,work} &&
    isolated mount -t overlay trial -o "lowerdir=$1/lower,upperdir=$1/upper,workdir=$1/work" "$1"
}

try_nftables() { isolated nft add table inet trial; }
try_cgroup2() { grep -q ' /sys/fs/cgroup[^ ]* cgroup2 ' /proc/mounts || { echo "it is not mounted"; false; }; }
try_bpf() { grep -qw bpf /proc/filesystems || { echo "the kernel has no CONFIG_BPF_SYSCALL"; false; }; }
try_fuse() { as_root sh -c ': <> /dev/fuse'; }
try_loop() { as_root env "PATH=$PATH" sh -c 'losetup --find | xargs test -b && : <> /dev/loop-control'; }
try_host_pids() { [ "$(stat -Lc %i /proc/self/ns/pid)" = $PROC_PID_INIT_INO ] || { echo "this is a container's PID namespace"; false; }; }
try_containers() { true; }

declare -A PREREQUISITES=(
  [namespaces]=root [cgroups]=root [host_pids]=namespaces [containers]='namespaces cgroups overlayfs nftables'
  [overlayfs]=namespaces [nftables]=namespaces [cgroup2]=cgroups [bpf]=namespaces [fuse]=namespaces [loop]=namespaces
)
# The reason for each feature that the host lacks, and an empty text for each that it has.
declare -A lack

# inspect_host FEATURE…: fills `lack`.
inspect_host() {
  local feature other scratch output
  has_root || true
  for feature; do
    [ -z "${lack[$feature]+known}" ] || continue
    lack[$feature]=''
    for other in ${PREREQUISITES[$feature]:-}; do
      inspect_host "$other"
      lack[$feature]=${lack[$feature]:-${lack[$other]}}
    done
    [ -z "${lack[$feature]}" ] || continue

    scratch=$(mktemp -d)
    output=$("try_$feature" "$scratch" 2>&1) || lack[$feature]="needs $feature (${output%%$'\n'*})"
    rmdir "$scratch" 2> /dev/null || as_root rm -r --one-file-system "$scratch"
  done
}

# Prints each reason in `lack` once.
lacks() { printf '%s\n' "${lack[@]}" | sed '/^$/d; s/^/  /' | sort -u; }
