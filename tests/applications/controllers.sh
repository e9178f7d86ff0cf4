# shellcheck shell=bash disable=SC2034,SC2154 # run.sh shares its variables.
# The applications of run.sh that watch custom resources. Each does its job before and after all servers have restarted.

# Defines a custom resource without a schema for each line of the input: KIND PLURAL GROUP/VERSION SCOPE [SUBRESOURCE].
define_kinds() {
  local kind plural api_version scope subresource group
  while read -r kind plural api_version scope subresource; do
    group=${api_version%/*}
    kubectl apply --filename - << END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: $plural.$group, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: $group
  scope: $scope
  names: {kind: $kind, plural: $plural}
  versions:
    - name: ${api_version#*/}
      served: true
      storage: true
      subresources: {${subresource:+"$subresource: {}"}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
END
    eventually 60 kubectl wait --for=condition=Established "crd/$plural.$group"
  done
}

# The other two servers take a write while one is down, so the leader changes at least once.
restart_servers() {
  local node other
  for node in 1 2 3; do
    other=$((node % 3 + 1))
    kill "${nodes[node]}"
    wait "${nodes[node]}"
    eventually 60 kubectl --server "https://$NET.$other:6443" annotate --overwrite namespace "$application" "stopped=node$node"
    start_node "$node"
    eventually 60 kubectl --server "https://$NET.$node:6443" get --raw /readyz
  done
}

# Argo CD deploys a commit, prunes the one before, and brings back a deleted Deployment.
argocd() {
  k wait --for=condition=Ready pod/argocd --timeout 180s
  deploy_through_git first
  restart_servers

  # Only its watch can report this in time: Argo CD renews a broken one after ten minutes.
  local began=$SECONDS
  k delete deployment first
  eventually 120 k get deployment first
  result="healed in $((SECONDS - began)) s after the servers' restart"

  deploy_through_git second
  says "0 0 0 0" k get pod argocd -o 'jsonpath={.status.containerStatuses[*].restartCount}' || fail "Argo CD has restarted"
}

# deploy_through_git NAME: commits a Deployment, and waits until it is the only one and Argo CD calls it healthy.
deploy_through_git() {
  k create deployment "$1" --image coracle.local/hello --dry-run=client -o yaml |
    k exec --stdin argocd --container git -- sh -ec "
      cd /srv/shop
      cat > shop.yaml
      git add shop.yaml
      git -c user.name=test -c user.email=test@shop.test commit --message $1"
  eventually 180 argocd_has_deployed "$1"
  eventually 120 says "Synced Healthy" k get application shop -o 'jsonpath={.status.sync.status} {.status.health.status}'
}

# Asks for a refresh each time, because Argo CD polls Git only every few minutes.
argocd_has_deployed() {
  k annotate --overwrite application shop argocd.argoproj.io/refresh=normal
  says "deployment.apps/$1" k get deployments -o name
}

# Traefik serves an HTTPRoute, follows a change of its host, and reports that in the route's status.
gateway() {
  eventually 180 says 200 ask_gateway shop.test
  restart_servers

  local began=$SECONDS
  k patch httproute web --type merge --patch '{"spec": {"hostnames": ["till.test"]}}'
  eventually 120 says 200 ask_gateway till.test
  result="followed a route in $((SECONDS - began)) s after the servers' restart"

  says 404 ask_gateway shop.test || fail "the old host is still served"
  local accepted='.status.parents[0].conditions[?(@.type=="Accepted")]'
  eventually 60 says "True 2" k get httproute web -o "jsonpath={$accepted.status} {$accepted.observedGeneration}"
}

ask_gateway() {
  curl --silent --noproxy '*' --max-time 10 --header "Host: $1" --output /dev/null --write-out '%{http_code}' "http://$(address_of traefik)/"
}
