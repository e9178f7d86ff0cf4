#!/usr/bin/env bash
# PostgreSQL, Mosquitto and Node-RED run from compose/home/compose.yaml. After each stage, clients outside the cluster read what
# they wrote in all earlier ones. As root; needs mmdebstrap, npm and restic 0.17 or later.
#
#   compose.sh CORACLE
set -euo pipefail
coracle=$(realpath "$1")
here=$(dirname "$(realpath "$0")")
images=$(realpath -m "$here/../../target/compose")
if [ -z "${IN_NAMESPACES:-}" ]; then
  "$here/compose/images.sh" "$images"
  IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
fi
# shellcheck source=tests/applications/cluster.sh
. "$here/cluster.sh"
# shellcheck source=tests/applications/faults.sh
. "$here/faults.sh"

address=$NET.100
options=(--fast-failover --load-balancer-addresses "$address")
marks=()
# shellcheck disable=SC2016 # Nothing may expand it on its way to the container.
export PGPASSWORD='pa$$word$(HOME)' PGCONNECT_TIMEOUT=10

diagnose() {
  "$coracle" status
  kubectl --namespace home get pods,services,pvc --output wide
  kubectl --namespace home get events | tail -n 20
  compose logs --tail 15
  tail -n 15 "$work"/*.log
}

compose() { (cd "$work/home" && timeout 600 "$coracle" compose "$@" < /dev/null); }
up() { compose up --detach --wait "$@"; }
pods() { kubectl --namespace home get pods --selector coracle.dev/compose-service --output "jsonpath={range .items[*]}$1{'\n'}{end}"; }
containers() { pods '{.status.containerStatuses[*].containerID}'; }
import_images() { eventually 60 "$coracle" image import "$images/images.tar" --node "node$1"; }
has_two_copies() { "$coracle" volume ls | grep '^home/data .* 2/2 '; }

sql() { LC_ALL=C chroot "$images/programs" /usr/lib/postgresql/15/bin/psql --host "$address" --username home -qAtc "$1"; }
publish() { timeout 10 chroot "$images/programs" mosquitto_pub -h "$address" -q 1 "$@"; }
subscribe() { timeout 10 chroot "$images/programs" mosquitto_sub -h "$address" "$@"; }
node_red() { curl --silent --show-error --fail --max-time 20 --noproxy '*' "http://$address:1880/$1" "${@:2}"; }

# Node-RED reaches Mosquitto by its container's name.
echoes() { publish -t ping -m "$1" && [ "$(subscribe -t pong -C 1 -W 2)" = "$1" ]; }

marks_of_postgres() { sql 'SELECT name FROM marks'; }
marks_of_mosquitto() { subscribe -t 'marks/#' -W 2 2> /dev/null; }
marks_of_node_red() { node_red flows; }
# The log is in a volume that only the image declares.
marks_of_log() { compose exec -T mosquitto cat /mosquitto/log/mosquitto.log; }

write_mark() {
  publish --id "$1" --retain -t "marks/$1" -m "$1"
  node_red flow --json "{\"label\": \"$1\", \"nodes\": []}" > /dev/null
  # Both rename their files without syncing the directory, so a power cut could undo that on any disk.
  eventually 30 compose exec -T mosquitto grep -q "$1" /mosquitto/data/mosquitto.db
  compose exec -T mosquitto sync /mosquitto/data /mosquitto/log/mosquitto.log
  compose exec -T node-red sync /data
  sql "INSERT INTO marks VALUES ('$1')"
}

# Each program has exactly the marks in `marks`.
check_marks() {
  local store found
  eventually 180 sql 'SELECT 1'
  eventually 180 node_red flows
  eventually 60 publish -t ping -n
  for store in postgres mosquitto node_red log; do
    # After a power cut, a log may have zeros where its unsynced lines were.
    found=$("marks_of_$store" | grep --text -o 'mark-[a-z]*' | sort -u) || true
    [ "$found" = "$(printf '%s\n' "${marks[@]}" | sort)" ] || fail "$store has [${found//$'\n'/ }] instead of [${marks[*]}]"
  done
}

# end_stage NAME
end_stage() {
  check_marks
  eventually 90 echoes "$1"
  write_mark "mark-$1"
  marks+=("mark-$1")
  echo "ok: $1, after $SECONDS s"
}

await_well() { eventually 180 "$coracle" status; }

first_start() {
  cp -r "$here/compose/home" "$work"
  chmod -R a+rX "$work/home"
  printf "DB_PASSWORD='%s'\nTIME_ZONE=UTC\n" "$PGPASSWORD" > "$work/home/.env"
  start_node 1 "${options[@]}"
  import_images 1

  up
  eventually 30 node_red flows
  grep -q 'From the image' "$work/said" || fail "Node-RED's volume lacks the image's files"
  node_red flow --json "@$here/compose/echo_flow.json" > /dev/null
  compose ps
  end_stage start
}

down_and_up() {
  compose down
  [ -z "$(pods '{.metadata.name}')" ] || fail "down has left pods"
  await_well
  up
  end_stage down
}

update() {
  local before
  before=$(containers)
  up
  [ "$(containers)" = "$before" ] || fail "an unchanged project was restarted"

  sed -i 's|UTC|Europe/Berlin|' "$work/home/.env"
  sed -i 's|postgres:15|postgres:15-bookworm|' "$work/home/compose.yaml"
  echo 'max_queued_messages 500' >> "$work/home/mosquitto/config/mosquitto.conf"
  up
  ! grep -Fx "$before" <(containers) || fail "the update has left a container"
  compose exec -T db test -e /updated
  compose exec -T mosquitto grep -q max_queued_messages /mosquitto/config/mosquitto.conf
  [ "$(compose exec -T node-red node --print process.env.TZ)" = Europe/Berlin ] || fail "Node-RED has its old environment"
  end_stage update
}

power_cycle() {
  power_off 1
  start_node 1 "${options[@]}"
  end_stage reboot
}

replicate() {
  for node in 2 3; do
    join_node "$node" server "${options[@]}"
    import_images "$node"
  done
  up --replicated 400Mi --copy-image test.local/restic:1
  eventually 180 has_two_copies
  # The claim stays replicated without the flag.
  up
  "$coracle" volume ls
  has_two_copies > /dev/null
  end_stage replication
}

lose_board() {
  local victim
  victim=$(pods '{.spec.nodeName}' | sort -u)
  victim=${victim#node}
  export KUBECONFIG=$work/$((victim % 3 + 1))/data/admin.kubeconfig
  power_off "$victim"
  end_stage failover
  ! "$coracle" status > /dev/null || fail "status is well with a dead board"

  start_node "$victim" "${options[@]}"
  eventually 180 has_two_copies
}

back_up_and_restore() {
  mkdir "$work/stick"
  echo sesame > "$work/password"
  "$coracle" volume backup data --namespace home --repository "$work/stick" --password-file "$work/password" --image test.local/restic:1
  write_mark mark-mistake
  sql 'DROP TABLE marks'

  "$coracle" volume restore data --namespace home --replace
  up
  eventually 180 has_two_copies
  end_stage restore
}

# Follows docs/applications/compose.md. The backup's files stand for the volumes of a Docker installation.
delete_and_import() {
  local files=$work/files/data
  restic --quiet --no-cache --repo "$work/stick/home/data" --password-file "$work/password" restore latest --tag consistent --target "$work/files"
  # The last mark is newer than the backup.
  unset 'marks[-1]'
  compose down --volumes --binds
  [ -z "$(kubectl --namespace home get pvc --output name)" ] || fail "down --binds has left the claim"
  # It still has the schedule and the password of the backups.
  kubectl delete namespace home --timeout 120s

  mv "$files/project/mosquitto/data" "$work/home/mosquitto"
  echo 'x-coracle: {claim_paths: [./mosquitto/data]}' >> "$work/home/compose.yaml"
  compose up --dry-run
  for volume in db-data node-red-data; do compose import "$files/volumes/$volume" "$volume"; done
  compose import ./mosquitto/data ./mosquitto/data
  compose import "$files/anonymous/mosquitto/mosquitto-log" mosquitto:/mosquitto/log
  up
  end_stage import
}

for stage in first_start down_and_up update power_cycle replicate lose_board back_up_and_restore delete_and_import; do
  "$stage"
  await_well
done
"$coracle" status
