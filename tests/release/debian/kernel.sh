#!/usr/bin/env bash
# Runs a compiled test program under QEMU, on Debian's own kernel with pure cgroup v2 and AppArmor:
#
#   tests/release/debian/kernel.sh [OPTION…] PROGRAM [ARGUMENT…]
#
#   --checkout DIRECTORY   where PROGRAM was compiled; default: this checkout
#   --binary FILE          the binary whose path is compiled into PROGRAM; default: `coracle` above its directory
#   --cpus NUMBER          default: as many as the host has
#   --clock host|guest     without KVM, `guest` runs one CPU whose clock counts a nanosecond for each instruction, so that
#                          deadlines do not depend on the host's speed; default: host
#   --kvm yes|no           `no` emulates although /dev/kvm exists, which fails in some virtual machines; default: yes
#   --memory SIZE          default: 8G
#   --limit TIME           default: 60m
#
# CORACLE_BIN and CORACLE_TESTS_STRICT are passed on. The machine has no network device, and forgets all changes.
# The output is its console. The exit code is PROGRAM's; 124 at the time limit; 125 if the machine crashed.
# Needs x86_64, root, mmdebstrap, e2fsprogs, qemu-system-x86 and kubectl. Uses KVM if it is there.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/release/debian/root.sh
. "$here/root.sh"
# shellcheck source=tests/release/debian/kernel_disk.sh
. "$here/kernel_disk.sh"

usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }

# Collects the files of this run in a directory, which the guest sees as /srv.
collect_files() {
  mkdir -p "$1"/{bin,built,checkout,other}
  cp "$here/init" "$program" "$1"
  cp "$kubectl" "$1/bin"
  cp "$binary" "$1/built"
  [ -z "${CORACLE_BIN:-}" ] || cp "$CORACLE_BIN" "$1/other/coracle"
  git -C "$checkout" ls-files -z --cached --others --exclude-standard |
    tar -C "$checkout" --null --ignore-failed-read --files-from - -c | tar -C "$1/checkout" -x
}

guest_script() {
  printf 'mount --mkdir --bind %q %q\n' /srv/checkout "$checkout" /srv/built "${binary%/*}"
  printf 'cd %q\n' "$checkout"
  printf '%q ' env RUST_LIB_BACKTRACE=0 ${CORACLE_BIN:+CORACLE_BIN=/srv/other/coracle} \
    ${CORACLE_TESTS_STRICT:+CORACLE_TESTS_STRICT=1} "/srv/${program##*/}" "$@"
}

boot() {
  # Emulated AVX is slower than the code that programs use without it.
  local processor=(-accel 'tcg,tb-size=1024' -cpu Westmere)
  if [ "$clock" = guest ]; then processor+=(-icount shift=0); else processor+=(-smp "$cpus"); fi
  [[ $kvm = no || ! -w /dev/kvm ]] || processor=(-accel kvm -cpu host -smp "$cpus")
  TMPDIR=$work timeout --foreground "$limit" qemu-system-x86_64 -M q35 "${processor[@]}" -m "$memory" \
    -nodefaults -nic none -display none -serial stdio -no-reboot -device virtio-rng-pci \
    -kernel "$system/vmlinuz" -initrd "$system/initramfs" \
    -append 'console=ttyS0 quiet panic=-1 mitigations=off init_on_alloc=0 norandmaps tsc=reliable no_timer_check TERM=dumb' \
    -drive "file=$system/disk.img,format=raw,if=virtio,snapshot=on" \
    -drive "file=$work/files.img,format=raw,if=virtio,cache=unsafe" < /dev/null
}

checkout=$here/../../.. binary='' clock=host cpus=$(nproc) kvm=yes memory=8G limit=60m
while [[ ${1:-} = -* ]]; do
  [[ $# -ge 2 && $1 =~ ^--(checkout|binary|clock|cpus|kvm|memory|limit)$ ]] || usage
  printf -v "${1#--}" %s "$2"
  shift 2
done
[[ $# -gt 0 && $clock =~ ^(host|guest)$ && $kvm =~ ^(yes|no)$ ]] || usage
[ "$(uname -m)" = x86_64 ] || fail "this needs an x86_64 host"
kubectl=$(command -v kubectl) || fail "kubectl is not on the PATH"
checkout=$(realpath -e "$checkout")
program=$(realpath -es "$1")
binary=$(realpath -es "${binary:-${program%/*}/../coracle}")

umask 022
system=$ROOTS/$SUITE/kernel
make_system "$system"

work=$(mktemp -d "$system-run-XXX")
trap 'remove "$work"' EXIT
collect_files "$work/files"
guest_script "${@:2}" > "$work/files/run"
mkfs.ext4 -q -O ^has_journal -d "$work/files" "$work/files.img" 8G > /dev/null

boot | sed -u 's/\r//g' | tee "$work/console"
code=$(sed -n 's/.*guest: ended with \([0-9]*\).*/\1/p' "$work/console")
exit "${code:-125}"
