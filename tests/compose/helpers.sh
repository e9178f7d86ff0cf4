# shellcheck shell=bash
# The functions that scenarios can use. They run on the board, in the project's directory, with these variables:
#
#   COMPOSE    the program under test, with its first arguments
#   BOARD      the board's address
#   CLIENT     the address of another machine on the LAN, which also has the registry
#   LAN        that machine's network namespace
#   REGISTRY   the registry's URL

WAIT_SECONDS=20

# shellcheck disable=SC2086 # COMPOSE may have several words.
compose() { timeout 60 $COMPOSE "$@"; }

# q VERB ARGUMENT…: prints only whether the verb has worked.
q() {
  local result=ok
  compose "$@" >&2 || result=failed
  echo "$1 $result"
}

# other ARGUMENT…: `compose` for the second project, whose file is other/compose.yaml.
other() { compose -p "${PWD##*/}-other" -f other/compose.yaml "$@"; }

# The volumes go with the board's card.
remove_project() { compose --profile '*' down --timeout 1 --remove-orphans >&2; }

# lan COMMAND…: runs on the other machine.
lan() { nsenter --net="$LAN" "$@"; }

# await COMMAND…: repeats the command until it works. Prints nothing unless the time runs out.
await() {
  local deadline=$((SECONDS + WAIT_SECONDS))
  until "$@" >&2; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "timed out: $1"; return 1; }
    sleep 0.3
  done
}

# await_output TEXT COMMAND…: repeats the command until it prints the text, and prints its last output.
await_output() {
  local output deadline=$((SECONDS + WAIT_SECONDS))
  until output=$("${@:2}"); [ "$output" = "$1" ]; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "timed out: $2 prints '$output', not '$1'"; return 1; }
    sleep 0.3
  done
  echo "$output"
}

# works COMMAND…: prints yes or no.
works() { if "$@" >&2; then echo yes; else echo no; fi; }

# between LOW HIGH NUMBER: prints the number only if it is out of range.
between() {
  awk -v low="$1" -v high="$2" -v number="$3" \
    'BEGIN { print (number != "" && number >= low && number <= high) ? "between " low " and " high : "out of range: " number }'
}

# field NAME SERVICE: that field of `ps`, for each of the service's containers.
field() { compose ps --all --format json "$2" | jq -r ".$1"; }
state() { field State "$1"; }
health() { field Health "$1"; }
running() { compose ps --services --status running | sort | xargs; }

logs() { compose logs --no-log-prefix "$@"; }
count_logs() { logs "${@:2}" | grep -cF -- "$1"; }

# inside SERVICE SCRIPT
inside() { compose exec -T "$1" sh -c "$2"; }
address() { inside "$1" 'ip -4 -o address show eth0' | awk '{ sub("/.*", "", $4); print $4 }'; }

# lookup SERVICE NAME [SERVER]: the name's addresses. Like nginx's resolver, this ignores the search list.
lookup() { inside "$1" "nslookup -type=a $2. ${3:-}" | awk '/^Name:/ { found = 1 } found && /^Address/ { print $2 }' | sort; }

# These fetch a URL from the board, from the other machine, and from a service.
get() { curl --silent --fail --max-time 2 "$1"; }
get_from_lan() { lan curl --silent --fail --max-time 2 "$1"; }
get_from() { inside "$1" "timeout 2 wget -qO- http://$2"; }

# serve_on_host [ADDRESS:]PORT: starts a program of the board that answers `host`. `kill $!` ends it.
serve_on_host() {
  mkdir -p host
  echo host > host/index.html
  timeout 120 busybox httpd -f -p "$1" -h host >&2 &
}

# retag TAG NEW_TAG: points a tag of the registry at an existing image, as a project does for a release.
retag() {
  local manifests=${REGISTRY:-http://$CLIENT:5000}/v2/library/busybox/manifests
  local type=application/vnd.oci.image.manifest.v1+json
  curl --silent --fail --insecure --header "Accept: $type" "$manifests/$1" |
    curl --silent --fail --insecure --header "Content-Type: $type" --request PUT --data-binary @- "$manifests/$2" >&2
}
