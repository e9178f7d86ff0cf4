# shellcheck shell=bash
# MinIO as an S3 server on the switch of cluster.sh, and restic on the PATH. Sets `repository`, whose password is in the file
# `password`. Needs micromamba.
# shellcheck disable=SC2154

# Call it before the script leaves the host's network.
install_s3() {
  local tools
  tools=$(realpath -m "$(dirname "${BASH_SOURCE[0]}")/../../target/tools/s3")
  [ -x "$tools/bin/minio" ] || micromamba create --quiet --yes --prefix "$tools" --channel conda-forge minio-server restic=0.18
  PATH=$tools/bin:$PATH
}

start_s3() {
  export AWS_ACCESS_KEY_ID=site AWS_SECRET_ACCESS_KEY=secret-of-the-site RESTIC_PASSWORD=sesame
  # shellcheck disable=SC2034 # For the caller.
  repository=s3:http://$NET.254:8333/backups/site
  echo "$RESTIC_PASSWORD" > "$work/password"

  mkdir "$work/s3"
  MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY MINIO_BROWSER=off MINIO_UPDATE=off \
    minio server --address "$NET.254:8333" --certs-dir "$work/s3-certs" "$work/s3" > "$work/s3.log" 2>&1 &
  eventually 120 curl --silent --fail --noproxy '*' "http://$NET.254:8333/minio/health/cluster"
}
