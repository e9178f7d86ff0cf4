#!/usr/bin/env bash
# The client for Windows, under Wine, works with a cluster that is also a hub, and with a site. As root; needs micromamba.
#
#   windows_client.sh CORACLE CORACLE.EXE WINE-ROOT [STAGE...]
set -euo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/applications/s3.sh
. "$here/s3.sh"
install_s3
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") client=$(realpath "$2") wine_root=$(realpath "$3")
# shellcheck source=tests/applications/cluster.sh
. "$here/cluster.sh"
# shellcheck source=tests/applications/wine.sh
. "$here/wine.sh"
unset {http,https}_proxy {HTTP,HTTPS}_PROXY

HUB=1 SITE=2
IMAGE=test.local/tools:1

diagnose() {
  kubectl get pods --all-namespaces
  kubectl logs --namespace kube-system --selector job-name --all-containers --ignore-errors
  "$coracle" status
  tail -n 15 "$work"/*.log
}

# windows [VARIABLE=VALUE...] ARGUMENT...
windows() {
  local variables=()
  while [[ $1 = *=* ]]; do variables+=("$1"); shift; done
  in_wine_root "${variables[@]}" wine 'C:\coracle.exe' "$@"
}

# says TEXT COMMAND...: it succeeds, and its output has the text.
says() {
  local output
  output=$("${@:2}") || return
  [[ $output = *"$1"* ]] || { echo "${*:2} does not say '$1' but: $output" >&2; return 1; }
}

# refuses TEXT COMMAND...
refuses() {
  local output
  ! output=$("${@:2}" 2>&1) || fail "${*:2} has succeeded"
  [[ $output = *"$1"* ]] || fail "${*:2} does not say '$1' but: $output"
}

# make_image FILE TAG [PROGRAM...]
make_image() {
  PYTHONPATH=$RIG python3 -B - "${@:2}" > "$1" << 'PYTHON'
import sys, images
files = images.shell_files()
for program in sys.argv[2:]:
    files |= images.program_files(program)
sys.stdout.buffer.write(images.archive([sys.argv[1]], files))
PYTHON
}

prepare() {
  start_node $HUB --hub
  start_wine
  cp "$client" "$work/wine/drive_c/coracle.exe"
  mkdir -p "$profile/My Projects" "$profile/.kube"
  cd "$profile/My Projects"

  refuses 'C:\users\root\.kube\config' windows get nodes
  refuses 'runs on a board' windows reset
  cp "$KUBECONFIG" "$profile/.kube/config"
  eventually 60 windows status

  make_image tools.tar $IMAGE restic sync tar timeout
  windows image import 'C:\users\root\My Projects\tools.tar'
  says test.local/tools windows image ls
}

kubeconfigs() {
  local token
  kubectl create serviceaccount plugin
  token=$(kubectl create token plugin)
  printf '@echo {"apiVersion": "client.authentication.k8s.io/v1", "status": {"token": "%s"}}\r\n' "$token" > "$profile/sign-in.cmd"
  kubectl config view --raw -o json |
    jq '{"current-context": "plugin", contexts: [{name: "plugin", context: {cluster: .clusters[0].name, user: "plugin"}}],
      users: [{name: "plugin", user: {exec: {apiVersion: "client.authentication.k8s.io/v1", command: ".\\sign-in"}}}]}' > "$profile/plugin"

  says system:serviceaccount:default:plugin windows 'KUBECONFIG=C:\users\root\plugin;C:\users\root\.kube\config' auth whoami
  says Register-ArgumentCompleter windows completion powershell
}

pods() {
  mkdir manifests
  sed 's/$/\r/' > manifests/pod.yaml << END
apiVersion: v1
kind: Pod
metadata: {name: greeter, labels: {colour: red}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "$IMAGE", command: [/bin/sh, -c, "echo grüezi; while sleep 1; do echo more; done"]}]
END
  windows apply -f '.\manifests'
  windows wait --for=condition=Ready pod/greeter --timeout 120s
  eventually 30 says grüezi windows logs greeter

  head -c 1M /dev/urandom > random
  windows exec -i greeter -- /bin/sh -c cat < random > echoed
  cmp random echoed
  local code=0
  windows exec greeter -- /bin/sh -c 'exit 7' || code=$?
  [ "$code" = 7 ] || fail "exec has ended with $code"

  mkdir -p 'tree/a folder'
  cp random 'tree/a folder/größe'
  windows cp 'C:\users\root\My Projects\tree' greeter:/tree
  says "$(sha256sum < random)" kubectl exec greeter -- /bin/sh -c 'sha256sum < "/tree/a folder/größe"'
  windows cp greeter:/tree '.\back'
  diff --recursive tree back

  windows get pod greeter -o yaml | sed 's/colour: red/colour: blue/; s/$/\r/' > 'edited pod.yaml'
  windows 'KUBE_EDITOR=copy /y "edited pod.yaml"' edit pod greeter
  says colour=blue kubectl get pod greeter --show-labels
}

closed_pipe() {
  # A reader that has seen enough ends the command.
  local code=0
  windows logs --follow greeter | head -n 1 || code=$?
  [ "$code" = 141 ] || fail "logs has ended with $code after its pipe was closed"
}

write_project() {
  mkdir -p shop/site/pages
  echo welcome > shop/site/pages/index.html
  printf '#!/bin/sh\necho started > /data/mark\nexec sleep 9999\n' > shop/start.sh
  chmod 755 shop/start.sh
  printf 'TOWN=Ely\r\n' > shop/.env
  sed 's/$/\r/' > shop/compose.yaml << END
services:
  web:
    image: $IMAGE
    command: [/start.sh]
    stop_signal: SIGKILL
    environment: [TOWN]
    volumes: [./start.sh:/start.sh:ro, ./site:/www:ro, data:/data]
volumes:
  data:
END
}

compose() {
  cd shop
  windows compose up --detach --wait
  # shellcheck disable=SC2016 # For the container's shell.
  says 'welcome started Ely' windows compose exec -T web /bin/sh -c 'echo $(cat /www/pages/index.html /data/mark) $TOWN'

  # Linux finds nothing to change.
  local before
  before=$(kubectl get deployment web --namespace shop -o 'jsonpath={.metadata.generation}')
  "$coracle" compose up --detach --wait
  [ "$before" = "$(kubectl get deployment web --namespace shop -o 'jsonpath={.metadata.generation}')" ] || fail "Linux has changed the project"
  cd ..
}

backup() {
  local credentials
  start_s3
  credentials=("AWS_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY")
  printf '%s\r\n' "$RESTIC_PASSWORD" > password.txt

  windows "${credentials[@]}" backup --repository "$repository" --password-file password.txt --image $IMAGE
  windows "${credentials[@]}" backup ls --repository "$repository" --password-file password.txt
  windows volume backups data --namespace shop

  windows compose --project-directory shop exec -T web /bin/sh -c 'echo mistake > /data/later'
  windows volume restore data --namespace shop --replace
  windows volume export data --namespace shop exported
  [[ -n $(find exported -name mark) && -z $(find exported -name later -not -path '*/.*') ]] || fail "the claim has $(find exported)"
}

private_key() {
  # Wine shows the access of one account as that of owner and group.
  [[ $(stat --format %a shop.key) = ??0 ]] || fail "others may read the signing key"
}

# The checksums of a release's files. The rest of the index has the time.
content_of() { jq '.index.text | fromjson | .releases[0].files' "$1/channel.json"; }

same_release() {
  local build=(release build shop --image tools.tar --value TOWN=Ely --key shop.key)
  "$coracle" "${build[@]}" --channel from-linux
  windows "${build[@]}" --channel from-windows
  diff <(content_of from-linux) <(content_of from-windows)
  # The objects, and the image's layer among others.
  [ "$(content_of from-windows | jq length)" -ge 2 ] || fail "the release lacks files"
}

push() {
  eventually 60 windows site rollout set --soak 0
  windows site token create > "$work/site-token"
  KUBECONFIG=$work/$SITE/data/admin.kubeconfig start_node $SITE --hub-address "$NET.$HUB" --hub-token-file "$work/site-token" \
    --site-name ely --release-channel hub --release-key "$public_key"
  eventually 60 windows site approve ely

  windows release push shop --image tools.tar --value TOWN=Ely --key shop.key --stable-for 1 --wait --timeout 5m
  says welcome kubectl --kubeconfig "$work/$SITE/data/admin.kubeconfig" exec --namespace shop deployment/web -- /bin/sh -c 'cat /www/pages/*'
  [ -d "$profile/AppData/Local/coracle/channels" ] || fail "the hub's channel is not in %LOCALAPPDATA%"
}

prepare
write_project
public_key=$(windows release keygen shop.key)

stages=("${@:4}")
[ ${#stages[@]} -gt 0 ] || stages=(private_key kubeconfigs pods closed_pipe compose backup same_release push)
for stage in "${stages[@]}"; do
  "$stage"
  echo "ok after $SECONDS s: $stage"
done
