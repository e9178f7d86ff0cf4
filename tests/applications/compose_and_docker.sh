#!/usr/bin/env bash
# Follows docs/applications/compose.md: PostgreSQL, Mosquitto and nginx go from a real Docker engine to Coracle on the same board,
# through a restore, to two boards, through a dead board, and back. As root; needs mmdebstrap, npm and restic 0.17 or later.
#
#   compose_and_docker.sh CORACLE DOCKER-COMPOSE ENGINE-ROOT      tests/compose/install_engine.sh makes the root
set -euo pipefail
coracle=$(realpath "$1") docker_compose=$(realpath "$2") engine_root=$(realpath "$3")
stores=(postgres mosquitto nginx)
# shellcheck source=tests/applications/compose_project.sh
. "$(dirname "$0")/compose_project.sh"

export DOCKER_HOST=unix://$work/docker.sock OTEL_SDK_DISABLED=true
volume=$work/docker/volumes/home_db-data/_data
pool_address=$address

engine() { curl --silent --show-error --fail --unix-socket "$work/docker.sock" "http://localhost/$1" "${@:2}"; }
start_engine() {
  nsenter --net=/run/netns/node1 "$here/../compose/start_engine.sh" "$engine_root" "$work" --host "$DOCKER_HOST" \
    --data-root "$work/docker" --cgroup-parent "/cluster$$-docker" >> "$work/docker.log" 2>&1 &
  engine_pid=$!
  eventually 60 engine _ping
}
stop_engine() {
  kill "$engine_pid"
  wait "$engine_pid"
  find /sys/fs/cgroup -depth -type d -path "*/cluster$$-docker*" -delete
}

# The functions of the project then use Docker, or Coracle.
use_docker() {
  address=$NET.1
  compose() { (cd "$work/home" && timeout 600 "$docker_compose" "$@" < /dev/null); }
}
with_coracle=$(declare -f compose)
use_coracle() {
  address=$pool_address
  eval "$with_coracle"
}

uploads() { (cd "$work/home/uploads" && find . -type f -printf '%p %U %m ' -exec sha256sum {} \; | sort); }
rows() { sql "SELECT count(*), md5(string_agg(value, '' ORDER BY number)) FROM old_rows"; }

under_docker() {
  make_project home nginx
  wire 1
  start_engine
  engine images/load --request POST --upload-file "$images/images.tar" > /dev/null
  use_docker
  up
  end_stage docker
  sql 'CREATE TABLE old_rows AS SELECT number, md5(random()::text) AS value FROM generate_series(1, 50000) AS number'
  # Beyond what a copied bind may have.
  head -c 20M /dev/urandom > "$work/home/uploads/.large"
  old_rows=$(rows) old_uploads=$(uploads)
  start_node 1 "${options[@]}"
}

to_coracle() {
  local names
  names=$(compose config --images | sed 's/^/names=/' | paste -sd '&')
  use_coracle
  place=(in_node 1)
  compose up --dry-run

  engine "images/get?$names" --output "$work/images.tar"
  "$coracle" image import "$work/images.tar"
  (use_docker && compose down)
  compose import "$volume" db-data
  up
  end_stage coracle
  grep -qx mark-coracle "$work/home/uploads/mark-coracle" || fail "the directory lacks the service's file"
  stop_engine
  # It has restic.
  import_images 1
}

to_two_boards() {
  add_servers
  up --replicated 400Mi --copy-image test.local/restic:1
  eventually 180 has_two_copies
  end_stage replication
  place=()
}

back_to_docker() {
  place=(in_node 1)
  up --binds direct
  end_stage direct
  compose down
  start_engine
  (use_docker && compose create)
  compose export --replace db-data "$volume"
  use_docker
  up
  end_stage return

  [ "$(rows)" = "$old_rows" ] || fail "the rows were $old_rows, and are $(rows)"
  ! grep -Fxv "$(uploads)" <<< "$old_uploads" || fail "these files have changed"
  echo "ok: Docker has its ${old_rows%|*} rows again, and ${#marks[@]} marks in each program"
  compose down
  stop_engine
}

run_stages under_docker to_coracle back_up_and_restore to_two_boards lose_board back_to_docker
