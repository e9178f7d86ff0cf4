#!/usr/bin/env bash
# SQLite on a local claim and PostgreSQL on a replicated one are backed up to MinIO by S3 while they write. All boards are
# destroyed, the backup's hour passes, and the steps of docs/operate/restore.md#restore-the-cluster-from-a-snapshot bring both back. As root; needs micromamba.
#
#   backups.sh CORACLE
set -euo pipefail
coracle=$(realpath "$1")
# shellcheck source=tests/applications/s3.sh
. "$(dirname "$0")/s3.sh"
install_s3
# shellcheck source=tests/applications/databases.sh
. "$(dirname "$0")/databases.sh"

start_s3
place=(--repository "$repository" --password-file "$work/password" --image test.local/programs:1)
start_cluster 2
start_database sqlite coracle-local-path
start_database postgres coracle-replicated
declare -A before
for kind in sqlite postgres; do
  before[$kind]=$(rows "$kind")
  "$coracle" volume backup "data-$kind-0" "${place[@]}" > /dev/null
done
kubectl get events --field-selector reason=Paused --output custom-columns=POD:involvedObject.name,SAID:message
"$coracle" volume ls

# The next backup is due when the site is down.
due=$((($(date +%s) + 30) / 60 * 60 + 60))
for kind in sqlite postgres; do
  kubectl patch cronjob "backup-data-$kind-0" > /dev/null \
    --patch "{\"spec\": {\"schedule\": \"$(date -ud "@$due" '+%-M %-H') * * *\", \"timeZone\": \"UTC\"}}"
done
mkdir "$work/stick"
"$coracle" snapshot save "$work/stick" --data-dir "$work/1/data" > /dev/null

for node in 1 2; do kill "${nodes[node]}"; done
for node in 1 2; do wait "${nodes[node]}" || true; reset_node "$node"; unset 'nodes[node]'; done
# Only what was acknowledged before the backup has to be there.
for kind in sqlite postgres; do sed -i "$((before[$kind] + 1)),\$d" "$notes/$kind"; done
is_past_due() { [ "$(date +%s)" -gt "$due" ]; }
eventually 100 is_past_due

# "A whole site on new boards"
export KUBECONFIG=$work/4/data/admin.kubeconfig
"$coracle" snapshot restore "$work"/stick/* --confirm --data-dir "$work/4/data" > /dev/null
start_node 4
for node in 1 2; do "$coracle" node remove "node$node" --destroy-volumes --data-dir "$work/4/data"; done
start_node 5 --join "$NET.4" --role agent --token "$(token agent)"
for node in 4 5; do eventually 60 "$coracle" image import "$image/image.tar" --node "node$node"; done
"$coracle" volume restore --all
for kind in sqlite postgres; do await_rows "$kind"; done

# Backups go on with the new volumes, and a second command finds nothing to do.
for kind in sqlite postgres; do "$coracle" volume backup "data-$kind-0" > /dev/null; done
"$coracle" volume restore --all | grep -x '0 restored, 2 left as they are, 0 failed.'
"$coracle" status || true

# Without the schedule, as in a cluster that has no snapshot, and without Coracle.
"$coracle" volume restore copy --of data-postgres-0 "${place[@]}" --size 300Mi --class coracle-local-path
digests() { (cd "$1" && find . -type f -exec sha256sum {} + | sort && find . -printf '%p %U %m\n' | sort) | sha256sum; }
restic --no-cache --repo "$repository/default/data-postgres-0" restore latest --tag consistent --target "$work/restored" > /dev/null
[ "$(digests "$work/restored/data")" = "$(digests "$(echo "$work"/*/data/storage/*_next-volume-copy)")" ] || fail "restic restores other files"
echo "ok: both databases pass their checks, and have the ${before[sqlite]} and ${before[postgres]} rows from before their last backups"
