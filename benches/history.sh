#!/usr/bin/env bash
# What a month of history costs: memory, room on the card, and writes as the block device counts them. As root.
#
#   history.sh PROGRAM      the bench `month` of coracle-history: cargo bench -p coracle-history --no-run
#
# It simulates 40 workloads, of which one crashes all the time, and then the same with 10,000 Jobs.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --mount "$0" "$@"
program=$(realpath "$1")
days=33
work=$(mktemp -d /var/tmp/coracle-history.XXXX)
trap 'umount --lazy "$work"/{card,memory} 2> /dev/null; rm -rf --one-file-system "$work"' EXIT

truncate --size 1G "$work/image"
mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 "$work/image"
mount --mkdir -o loop,noatime "$work/image" "$work/card"
mount --mkdir -t tmpfs none "$work/memory"
device=$(basename "$(findmnt --noheadings --output SOURCE "$work/card")")
sectors() { sync --file-system "$work/card"; awk '{print $7}' "/sys/block/$device/stat"; }

for scenario in workloads jobs; do
  mkdir "$work"/{card,memory}/$scenario
  before=$(sectors)
  "$program" "$scenario" "$work/memory/$scenario" "$work/card/$scenario"
  echo "  written           $((($(sectors) - before) * 512 / days / 1000)) kB a day"
done
