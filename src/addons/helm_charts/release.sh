# Installs, upgrades or removes a release. Runs in an image that has `sh` and Helm.
# $1: `install` or `delete`; $2: the chart; then options of `helm upgrade --install`.
set -eu
helm=$(command -v helm || command -v helm_v3)
verb=$1 chart=$2
shift 2
release() { "$helm" "$@" --namespace "$TARGET_NAMESPACE"; }
# The status of each revision, oldest first. Prints nothing only if Helm says that the release does not exist.
statuses() {
  if history=$(release history "$NAME" --output json 2>"$HOME/history.log"); then
    printf '%s\n' "$history" | tr '{' '\n' | sed -n 's/.*"status":"\([a-z-]*\)".*/\1/p' | grep . && return
  elif grep -q -x 'Error: release: not found' "$HOME/history.log"; then
    return 0
  fi
  cat "$HOME/history.log" >&2
  echo "cannot read the history of the release $NAME" >&2
  return 1
}
before=$(statuses)
now=$(echo "$before" | tail -n 1)

if [ "$verb" = delete ]; then
  [ -z "$now" ] || release uninstall "$NAME" --wait
  exit
fi

# Certificates of the repository, from several sources.
if cat /ca/* > "$HOME/ca.pem" 2>/dev/null; then set -- "$@" --ca-file "$HOME/ca.pem"; fi
if [ -f /auth/username ]; then
  set -- "$@" --username "$(cat /auth/username)" --password "$(cat /auth/password)"
elif [ -f /auth/tls.crt ]; then
  set -- "$@" --cert-file /auth/tls.crt --key-file /auth/tls.key
fi
# Values that cannot be read must not be replaced by the chart's defaults.
[ ! -e /values ] || ls /values > /dev/null
for file in /values/*.yaml; do
  [ "$file" = '/values/*.yaml' ] || set -- "$@" --values "$file"
done

case $now in
  # Helm was interrupted, for example by a power cut, and refuses to go on.
  pending-upgrade | pending-rollback) release rollback "$NAME" ;;
  pending-install | uninstalling) release uninstall "$NAME" --wait ;;
esac
if release upgrade --install "$NAME" "$chart" "$@"; then exit; fi
[ "$FAILURE_POLICY" = reinstall ] || exit 1
after=$(statuses)
# A release that has worked before keeps its objects, and so its data.
case "$before $after" in
  *deployed* | *superseded*) ;;
  *) [ -z "$after" ] || release uninstall "$NAME" --wait ;;
esac
exit 1
