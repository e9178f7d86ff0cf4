# shellcheck shell=bash
# SeaweedFS as an S3 server on the switch of cluster.sh, and restic on the PATH. Sets `repository`, whose password is in the file
# `password`. Needs micromamba.
# shellcheck disable=SC2154

# Call it before the script leaves the host's network.
install_s3() {
  local tools
  tools=$(realpath -m "$(dirname "${BASH_SOURCE[0]}")/../../target/tools/backups")
  [ -x "$tools/bin/weed" ] || micromamba create --quiet --yes --prefix "$tools" --channel conda-forge seaweedfs restic=0.18
  PATH=$tools/bin:$PATH
}

start_s3() {
  export AWS_ACCESS_KEY_ID=site AWS_SECRET_ACCESS_KEY=secret-of-the-site RESTIC_PASSWORD=sesame
  # shellcheck disable=SC2034 # For the caller.
  repository=s3:http://$NET.254:8333/backups/site
  echo "$RESTIC_PASSWORD" > "$work/password"

  mkdir "$work/s3"
  weed server -dir "$work/s3" -ip "$NET.254" -s3 -master.telemetry=false -master.volumeSizeLimitMB 64 -volume.max 100 > "$work/s3.log" 2>&1 &
  eventually 120 curl --silent --noproxy '*' "http://$NET.254:8333/"
}
