#!/usr/bin/env bash
# SQLite on a local claim and PostgreSQL on a replicated one are backed up to SeaweedFS by S3 while they write. The cluster is
# destroyed, and a new one gets them back; so does the real restic. As root; needs micromamba.
#
#   backups.sh CORACLE
set -euo pipefail
coracle=$(realpath "$1")
tools=$(realpath -m "$(dirname "$0")/../../target/tools/backups")
[ -x "$tools/bin/weed" ] || micromamba create --quiet --yes --prefix "$tools" --channel conda-forge seaweedfs restic=0.18
# shellcheck source=tests/applications/databases.sh
. "$(dirname "$0")/databases.sh"
PATH=$tools/bin:$PATH

export AWS_ACCESS_KEY_ID=site AWS_SECRET_ACCESS_KEY=secret-of-the-site RESTIC_PASSWORD=sesame
repository=s3:http://$NET.254:8333/backups/site
echo "$RESTIC_PASSWORD" > "$work/password"
place=(--repository "$repository" --password-file "$work/password" --image test.local/programs:1)
mkdir "$work/s3"
weed server -dir "$work/s3" -ip "$NET.254" -s3 -master.telemetry=false -master.volumeSizeLimitMB 64 -volume.max 100 > "$work/s3.txt" 2>&1 &

eventually 120 curl --silent --noproxy '*' "http://$NET.254:8333/"
start_cluster
start_database sqlite coracle-local-path
start_database postgres coracle-replicated
declare -A before
for kind in sqlite postgres; do
  "$coracle" volume backup "data-$kind-0" "${place[@]}" --schedule '* * * * *' > /dev/null
  before[$kind]=$(rows "$kind")
  count() { restic --no-cache --no-lock --repo "$repository/default/data-$kind-0" snapshots --tag consistent --json | grep -o '"short_id"' | wc -l; }
  has_scheduled() { [ "$(count)" -ge 2 ]; }
  eventually 180 has_scheduled
  kubectl patch cronjob "backup-data-$kind-0" --patch '{"spec": {"suspend": true}}' > /dev/null
done
eventually 120 kubectl wait --for=condition=Complete jobs --all
kubectl get events --field-selector reason=Paused --output custom-columns=POD:involvedObject.name,SAID:message
"$coracle" volume ls

for node in 1 2 3; do kill "${nodes[node]}"; wait "${nodes[node]}"; done
for node in 1 2 3; do reset_node "$node"; done
start_cluster
"$coracle" volume restore data-sqlite-0 "${place[@]}" --size 300Mi --class coracle-replicated
"$coracle" volume restore data-postgres-0 "${place[@]}" --size 300Mi

digests() { (cd "$1" && find . -type f -exec sha256sum {} + | sort && find . -printf '%p %U %m\n' | sort) | sha256sum; }
restic --no-cache --repo "$repository/default/data-postgres-0" restore latest --tag consistent --target "$work/restored" > /dev/null
[ "$(digests "$work/restored/data")" = "$(digests "$(echo "$work"/*/data/storage/*)")" ] || fail "restic restores other files"
for kind in sqlite postgres; do
  # Only what was acknowledged before the backup has to be there.
  sed -i "$((before[$kind] + 1)),\$d" "$notes/$kind"
  start_database "$kind" coracle-replicated
done
echo "ok: both databases pass their checks, and have the ${before[sqlite]} and ${before[postgres]} rows from before their last backups"
