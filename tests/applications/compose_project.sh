# shellcheck shell=bash
# The Compose project `home` on the nodes of cluster.sh. After each stage, clients outside the cluster read the marks that they
# wrote in all earlier ones. The caller sets $coracle and `stores`; each store has the functions answers_, write_to_ and marks_of_.
# shellcheck disable=SC2154

here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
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
# What `compose` is run with, such as `in_node 1`.
place=()
# shellcheck disable=SC2016 # Nothing may expand it on its way to the container.
export PGPASSWORD='pa$$word$(HOME)' PGCONNECT_TIMEOUT=10

diagnose() {
  "$coracle" status
  kubectl --namespace home get pods,services,pvc --output wide
  kubectl --namespace home get events | tail -n 20
  compose logs --tail 15
  tail -n 15 "$work"/*.log
}

# make_project DIRECTORY...: later ones replace files of earlier ones.
make_project() {
  local directory
  for directory in "$@"; do cp -rT "$here/compose/$directory" "$work/home"; done
  chmod -R a+rX "$work/home"
  printf "DB_PASSWORD='%s'\nTIME_ZONE=UTC\n" "$PGPASSWORD" > "$work/home/.env"
}

compose() { (cd "$work/home" && "${place[@]}" timeout 600 "$coracle" compose "$@" < /dev/null); }
# shellcheck disable=SC2120 # The scripts give options.
up() { compose up --detach --wait "$@"; }
pods() { kubectl --namespace home get pods --selector coracle.dev/compose-service --output "jsonpath={range .items[*]}$1{'\n'}{end}"; }
containers() { pods '{.status.containerStatuses[*].containerID}'; }
import_images() { eventually 60 "$coracle" image import "$images/images.tar" --node "node$1"; }
has_two_copies() { "$coracle" volume ls | grep '^home/data .* 2/2 '; }
await_well() { eventually 180 "$coracle" status; }

sql() { LC_ALL=C chroot "$images/programs" /usr/lib/postgresql/15/bin/psql --host "$address" --username home -qAtc "$1"; }
answers_postgres() { sql 'SELECT 1'; }
write_to_postgres() { sql "INSERT INTO marks VALUES ('$1')"; }
marks_of_postgres() { sql 'SELECT name FROM marks'; }

publish() { timeout 10 chroot "$images/programs" mosquitto_pub -h "$address" -q 1 "$@"; }
subscribe() { timeout 10 chroot "$images/programs" mosquitto_sub -h "$address" "$@"; }
answers_mosquitto() { publish -t ping -n; }
marks_of_mosquitto() { subscribe -t 'marks/#' -W 2 2> /dev/null; }
write_to_mosquitto() {
  publish --id "$1" --retain -t "marks/$1" -m "$1"
  # It renames its file without syncing the directory, so a power cut could undo that on any disk.
  eventually 30 compose exec -T mosquitto grep -q "$1" /mosquitto/data/mosquitto.db
  compose exec -T mosquitto sync /mosquitto/data /mosquitto/log/mosquitto.log
}

nginx() { curl --silent --show-error --fail --max-time 20 --noproxy '*' "http://$address:8080/$1" "${@:2}"; }
answers_nginx() { nginx ''; }
marks_of_nginx() { nginx '' | jq -r '.[].name' | while read -r name; do nginx "$name"; done; }
write_to_nginx() {
  nginx "$1" --upload-file - <<< "$1"
  compose exec -T web sync "/uploads/$1" /uploads
}

write_mark() {
  local store
  for store in "${stores[@]}"; do "write_to_$store" "$1"; done
}

# Each store has exactly the marks in `marks`.
check_marks() {
  local store found
  for store in "${stores[@]}"; do
    eventually 180 "answers_$store"
    # After a power cut, a log may have zeros where its unsynced lines were.
    found=$("marks_of_$store" | grep --text -o 'mark-[a-z]*' | sort -u) || true
    [ "$found" = "$(printf '%s\n' "${marks[@]}" | sort)" ] || fail "$store has [${found//$'\n'/ }] instead of [${marks[*]}]"
  done
}

# end_stage NAME
end_stage() {
  check_marks
  write_mark "mark-$1"
  marks+=("mark-$1")
  echo "ok: $1, after $SECONDS s"
}

add_servers() {
  local node
  for node in 2 3; do join_node "$node" server "${options[@]}"; done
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
  "${place[@]}" "$coracle" volume backup data --namespace home --repository "$work/stick" --password-file "$work/password" \
    --image test.local/restic:1 --same-disk
  write_mark mark-mistake
  sql 'DROP TABLE marks'

  "${place[@]}" "$coracle" volume restore data --namespace home --replace
  up
  end_stage restore
}

# run_stages FUNCTION...
run_stages() {
  local stage
  for stage in "$@"; do
    "$stage"
    await_well
  done
}
