#!/usr/bin/env bash
# PostgreSQL, Mosquitto and Node-RED run from compose/home/compose.yaml, with copied binds.
# As root; needs mmdebstrap, npm and restic 0.17 or later.
#
#   compose.sh CORACLE
set -euo pipefail
coracle=$(realpath "$1")
stores=(postgres mosquitto node_red log)
# shellcheck source=tests/applications/compose_project.sh
. "$(dirname "$0")/compose_project.sh"

node_red() { curl --silent --show-error --fail --max-time 20 --noproxy '*' "http://$address:1880/$1" "${@:2}"; }
answers_node_red() { node_red flows; }
marks_of_node_red() { node_red flows; }
# Node-RED reaches Mosquitto by its container's name.
echoes() { publish -t ping -m "$1" && [ "$(subscribe -t pong -C 1 -W 2)" = "$1" ]; }
write_to_node_red() {
  eventually 90 echoes "$1"
  node_red flow --json "{\"label\": \"$1\", \"nodes\": []}" > /dev/null
  compose exec -T node-red sync /data
}

# Mosquitto's log is in a volume that only the image declares. It names each client.
answers_log() { answers_mosquitto; }
write_to_log() { publish --id "$1" -t ping -n; }
current_log() { compose exec -T mosquitto cat /mosquitto/log/mosquitto.log; }
marks_of_log() {
  find "$work/replaced" -name mosquitto.log -exec cat {} +
  current_log
}

first_start() {
  make_project home
  mkdir "$work/replaced"
  start_node 1 "${options[@]}"
  import_images 1

  up --binds copied
  eventually 30 node_red flows
  grep -q 'From the image' "$work/said" || fail "Node-RED's volume lacks the image's files"
  node_red flow --json "@$here/compose/echo_flow.json" > /dev/null
  compose ps
  end_stage start
}

down_and_up() {
  local log
  compose down
  [ -z "$(pods '{.metadata.name}')" ] || fail "down has left pods"
  await_well
  up
  # As under Docker, a volume without a name starts afresh. The claim keeps the old one.
  log=$(current_log)
  [[ $log != *mark-* ]] || fail "the log has outlasted down"
  compose stop
  compose export replaced/1 "$work/replaced/1"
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
  add_servers
  # A restore may run on any of them.
  for node in 2 3; do import_images "$node"; done
  up --replicated 400Mi --copy-image test.local/restic:1
  eventually 180 has_two_copies
  # The claim stays replicated without the flag.
  up
  "$coracle" volume ls
  has_two_copies > /dev/null
  end_stage replication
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
  compose up --dry-run --binds copied
  for volume in db-data node-red-data; do compose import "$files/volumes/$volume" "$volume"; done
  compose import ./mosquitto/data ./mosquitto/data
  compose import "$files/anonymous/mosquitto/mosquitto-log" mosquitto:/mosquitto/log
  up --binds copied
  end_stage import
}

run_stages first_start down_and_up update power_cycle replicate lose_board back_up_and_restore delete_and_import
"$coracle" status
