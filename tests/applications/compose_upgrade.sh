#!/usr/bin/env bash
# A release with Compose makes a replicated project on three servers. It goes through the upgrade, `up`, a restore and a dead board.
# As root; needs mmdebstrap, npm and restic 0.17 or later.
#
#   compose_upgrade.sh RELEASE CORACLE
set -euo pipefail
release=$(realpath "$1") next=$(realpath "$2")
coracle=$release
stores=(postgres mosquitto nginx)
# shellcheck source=tests/applications/compose_project.sh
. "$(dirname "$0")/compose_project.sh"

places() { pods '{.spec.nodeName} {.status.podIP} {.status.containerStatuses[*].containerID}'; }

with_release() {
  local node
  make_project home nginx
  for node in 1 2 3; do cp "$release" "$work/coracle$node"; done
  coracle=$work/coracle1 start_node 1 "${options[@]}"
  for node in 2 3; do coracle=$work/coracle$node join_node "$node" server "${options[@]}"; done
  for node in 1 2 3; do import_images "$node"; done
  up --replicated 400Mi
  eventually 180 has_two_copies
  end_stage release
  before=$(places)
}

upgrade() {
  in_node 1 "$work/coracle1" upgrade --cluster --binary "$next" --data-dir "$work/1/data" | tail -n 1
  coracle=$next
  end_stage upgrade
  [ "$(places)" = "$before" ] || fail "the upgrade has restarted a service"
}

up_again() {
  place=(in_node 1)
  up
  place=()
  end_stage up
  [ "$(places)" = "$before" ] || fail "up has replaced a service that did not change"

  compose restart web
  end_stage restart
}

run_stages with_release upgrade up_again back_up_and_restore
eventually 180 has_two_copies
run_stages lose_board
