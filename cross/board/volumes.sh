#!/usr/bin/env bash
# Replicated volumes on three emulated 32-bit boards: a server, and two agents with SQLite and PostgreSQL. As root, with mmdebstrap.
#
#   cross/board/volumes.sh [COUNT]     power cuts; default 20. Needs dist/coracle-armv7.
#
# Then the agents get 256 MiB, a pod writes as fast as it can, its volume grows, and it is paused as for a backup.
set -euo pipefail
cd "$(dirname "$0")/../.."
count=${1:-20} lab=target/emulated-lab programs=target/emulated-board/databases
fail() {
  echo "FAILED: $*" >&2
  on 1 'coracle volume ls; coracle status; coracle get events | tail -n 20; coracle logs postgres-0 | tail -n 30' || true
  for board in 1 2 3; do on "$board" tail /tmp/up.log || true; done
  exit 1
}
on() { cross/board/lab.sh run "$1" "${*:2}"; }
eventually() {
  local end=$((SECONDS + 900))
  until "$@" > "$lab/said" 2>&1; do
    [ "$SECONDS" -lt "$end" ] || fail "$*: $(cat "$lab/said")"
    sleep 2
  done
}

if [ ! -e "$programs/etc/passwd" ]; then
  mkdir -p "${programs%/*}"
  mmdebstrap --quiet --variant=extract --architectures=armhf --include=e2fsprogs,postgresql-15,python3-psycopg2 bookworm "$programs"
  rm -rf --one-file-system "${programs:?}"/{dev,var,usr/share/{doc,locale,man,perl}} "$programs"/usr/lib/*/{libLLVM*,libz3*,perl}
  # Otherwise each start of a pod compiles them under emulation.
  python3 -m compileall -q --invalidation-mode unchecked-hash "$programs"/usr/lib/python3{,.11}
  mkdir -p "$programs/usr/local/bin"
  ln -s /usr/lib/postgresql/15/bin/{initdb,pg_ctl} "$programs/usr/local/bin"
  printf 'root:x:0:0::/root:/bin/sh\npostgres:x:100:100::/tmp:/bin/sh\n' > "$programs/etc/passwd"
fi
cp tests/applications/rows.py cross/board/words.sh "$programs/etc/"

# Acknowledged rows leave the board by its console.
start() {
  eventually on "$1" true
  on "$1" "mkdir -m 777 /run/notes; cd /run/notes; cp /etc/rows.py .; mkfifo console; touch sqlite postgres; chmod 666 *
    setsid cat <> console > /dev/console 2>&1 &
    setsid coracle up ${*:2} >> /tmp/up.log 2>&1 < /dev/null &"
}
start_agent() { start "$1" --join 10.99.0.1 --role agent --token "$token"; }
# cut NUMBER...
cut() {
  for board in "$@"; do cross/board/lab.sh off "$board" & done
  wait
}
restore() {
  for board in "$@"; do cross/board/lab.sh on "$board"; done
  for board in "$@"; do if [ "$board" = 1 ]; then start 1 --fast-failover; else start_agent "$board"; fi; done
}
# A cut may end a line.
noted() { cat "$lab"/[23]/console | grep -aE "^$1 board-[23] [0-9]+ [0-9]+\.[0-9]{2}$" || true; }
has_more_rows() { [ "$(noted "$1" | wc -l)" -gt "$2" ]; }
await_rows() {
  for kind in sqlite postgres; do
    eventually has_more_rows "$kind" $(($(noted "$kind" | wc -l) + 5))
    noted "$kind" | awk 'seen[$3]++ {print; exit 1}' || fail "$kind has lost an acknowledged row"
  done
  ! grep -a '^faults' "$lab"/[23]/console || fail "a check has failed"
}
# volumes_are COUNT PATTERN
volumes_are() { [ "$(on 1 coracle volume ls | grep -c "$2")" = "$1" ]; }

trap 'cross/board/lab.sh stop' EXIT
# Emulated cores spin for each other while the machine runs another board.
export BOARD_DISK_SIZE=3G BOARD_CORES=1
LAB_FILES=$programs cross/board/lab.sh start armv7 armv7 armv7 > /dev/null
for board in 2 3; do
  eventually on "$board" '. /etc/words.sh; mkdir -p /etc/coracle/images; busybox_archive /bin/busybox arm test.local/programs:1 /etc/coracle/images/a.tar; sync'
done
start 1 --fast-failover
eventually on 1 coracle cordon board-1
token=$(on 1 'coracle token create --role agent 2> /dev/null' | tail -n 1)
for board in 2 3; do start_agent "$board"; done
for board in 2 3; do eventually on 1 coracle wait --for=condition=Ready "node/board-$board"; done
# The programs are those of the board.
volumes='{name: tmp, emptyDir: {medium: Memory}}, ' mounts='{name: tmp, mountPath: /tmp}, '
for name in bin etc lib usr; do
  volumes+="{name: $name, hostPath: {path: /$name}}, " mounts+="{name: $name, mountPath: /$name, readOnly: true}, "
done
for kind in sqlite postgres; do
  sed "s|KIND|$kind|g; s|CLASS|coracle-replicated|; s|NOTES|/run/notes|; s|USER|100|; s|volumes: \[|&$volumes|; s|volumeMounts: \[|&$mounts|" \
    tests/applications/rows.yaml | on 1 coracle apply -f -
done
await_rows

for round in $(seq "$count"); do
  began=$SECONDS
  writer=$(noted postgres | sort -n -k 3 | awk 'END {print substr($2, 7)}')
  case $((round % 5)) in
    1) what='the writer' victims=("$writer") ;;
    2) what='the copy that returns' victims=($((5 - writer))) ;;
    3) what='the server' victims=(1) ;;
    4) what='the second copy' victims=($((5 - writer))) ;;
    0) what='all boards' victims=(1 2 3) ;;
  esac
  case $((round % 5)) in
    1 | 4) eventually volumes_are 2 ' 2/2 ' ;;
    2) eventually on "${victims[0]}" "ps | grep '[v]olume-copy'" ;;
  esac
  on "$writer" touch /run/notes/hurry
  await_rows
  cut "${victims[@]}"
  on "$writer" rm /run/notes/hurry || true
  [ "$what" != 'the writer' ] || await_rows
  restore "${victims[@]}"
  [ "$what" != 'all boards' ] || await_rows
  echo "cut $round: $what, $((SECONDS - began)) s"
done
await_rows
eventually volumes_are 2 ' 2/2 '
on 1 coracle delete statefulsets --all
eventually volumes_are 2 '<none>  *2/2 '
for board in 2 3; do
  # shellcheck disable=SC2016 # The board expands it.
  on "$board" 'for copy in /var/lib/coracle/volumes/*/data; do e2fsck -fn $copy || exit; done' > "$lab/said" 2>&1 || fail "$(cat "$lab/said")"
done
echo "ok: $(noted sqlite | wc -l) rows of SQLite and $(noted postgres | wc -l) of PostgreSQL; e2fsck is clean"

echo 256M > "$lab/memory"
cut 2 3
restore 2 3
# pod NAME METADATA COMMAND
pod() {
  on 1 coracle apply -f - <<< "---
    {apiVersion: v1, kind: Pod, metadata: {name: $1, $2}, spec: {restartPolicy: Never,
    volumes: [{name: data, persistentVolumeClaim: {claimName: data-sqlite-0}}],
    containers: [{name: main, image: 'test.local/programs:1', command: [/bin/busybox, sh, -ec, '$3'], volumeMounts: [{name: data, mountPath: /data}]}]}}"
}
says() { on 1 "$1" | grep "$2"; }
for board in 2 3; do eventually on "$board" grep -q "'the node is up'" /tmp/up.log; done
# shellcheck disable=SC2016 # The pod expands it.
pod flood '' 'for pass in 1 2 3; do busybox dd if=/dev/zero of=/data/flood bs=1M count=240; echo "pass $pass"; done;
  busybox sync; echo flooded; while busybox sleep 1; do busybox date +%s; done'
# Each pass has its own deadline, because emulated boards replicate only about 1 MiB a second.
for stage in 'pass '{1..3} flooded; do
  began=$SECONDS
  eventually says 'coracle logs flood' "$stage"
  echo "$stage: $((SECONDS - began)) s"
done
on 1 coracle volume ls
on 1 "coracle patch pvc data-sqlite-0 -p '{\"spec\": {\"resources\": {\"requests\": {\"storage\": \"600Mi\"}}}}'"
eventually says 'coracle exec flood -- /bin/busybox df -m /data' ' 5[0-9][0-9] '
pod backup 'annotations: {coracle.dev/pausing-container: main}' 'busybox sleep 20'
eventually says 'coracle get pod backup' Completed
has_gap() { on 1 coracle logs flood | awk '/^[0-9]+$/ {if (last && $1 - last >= 20) found = 1; last = $1} END {exit !found}'; }
eventually has_gap
for board in 2 3; do ! on "$board" dmesg | grep -E 'Out of memory|blocked for more' || fail "board $board has run out of memory"; done
echo "ok: with 256 MiB the pod has written 720 MiB, its volume has grown while mounted, and it was paused"
