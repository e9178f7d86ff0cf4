#!/usr/bin/env bash
# Three servers and an agent with fast failover, under one kind of trouble. As root.
#
#   bad_links.sh CORACLE KIND [SECONDS]      default: an hour. KIND is one of the functions below.
#
# It counts alarms, and fails if a pod was moved wrongly, or if a Service's address has had no announcer or two for more than a moment.
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --net --mount "$0" "$@"
coracle=$(realpath "$1") kind=$2 seconds=${3:-3600}
# shellcheck source=tests/applications/cluster.sh
. "$(dirname "$0")/cluster.sh"
diagnose() { kubectl get nodes,pods -o wide; tail -n 25 "$work"/*.log; }
ADDRESS=$NET.100
MOMENT_SECONDS=5

# filter NODE RULE: replaces the rule for the packets that the node gets.
filter() { in_node "$1" nft "add table ip bad; flush table ip bad; table ip bad { chain in { type filter hook prerouting priority -300; ${2:+$2;} }; }"; }
unplug() { ip link set link3 nomaster; sleep "$1"; ip link set link3 master switch; }

# One round of each kind. Node 3 announces the address at first.
wifi() {
  for node in 1 2 3 4; do filter "$node" 'iifname eth0 numgen random mod 10 0 drop'; done
  unplug 1
  sleep $((10 + RANDOM % 20))
}
stalled_card() { fsfreeze --freeze "$work/3"; sleep $((1 + RANDOM % 30)); fsfreeze --unfreeze "$work/3"; sleep 20; }
one_direction() { filter 3 "ip saddr $NET.$((1 + RANDOM % 2)) drop"; sleep 60; filter 3 ''; sleep 20; }
halves() {
  for node in 1 2; do filter "$node" "ip saddr {$NET.3, $NET.4} drop"; filter $((node + 2)) "ip saddr {$NET.1, $NET.2} drop"; done
  sleep 60
  for node in 1 2 3 4; do filter "$node" ''; done
  sleep 30
}
comes_and_goes() { unplug $((2 + RANDOM % 3)); sleep $((2 + RANDOM % 5)); }
no_servers() { kill -STOP "${nodes[@]:1:3}"; sleep 90; kill -CONT "${nodes[@]:1:3}"; sleep 30; }
# Run it beside a compiler. It also fails if the webhook is called.
calm() { sleep 10; }
[ "$(type -t "$kind")" = function ] || fail "there is no kind $kind"

[ "$kind" != stalled_card ] || give_card 3
start_node 1 --fast-failover --load-balancer-addresses "$ADDRESS-$ADDRESS"
for node in 2 3; do join_node "$node" server --fast-failover; done
join_node 4 agent
kubectl create deployment web --image coracle.local/hello --replicas 4 > /dev/null
kubectl expose deployment web --port 80 --target-port 8080 --type LoadBalancer > /dev/null
kubectl rollout status deployment/web > /dev/null
eventually 60 ping -c 1 -W 1 "$ADDRESS"
kubectl annotate --overwrite service web coracle.dev/announced-by=node3 > /dev/null
[ "$kind" != calm ] || start_webhook
# The half without a quorum rightly loses its pods.
pods() { kubectl get pods -o wide --no-headers | awk -v kind="$kind" 'kind != "halves" || $7 ~ /node[12]/ {print $1, $3, $4}'; }
pods > "$work/pods"

# Asks by ARP once a second, as a neighbour does. Prints the longest runs without an answer and with several.
python3 - "$ADDRESS" "$NET.254" "$seconds" > "$work/announcers" <<'PYTHON' &
import select, socket, sys, time
target, own = map(socket.inet_aton, sys.argv[1:3])
link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
link.bind(("switch", 0x806))
none = several = longest_none = longest_several = 0
for _ in range(int(sys.argv[3])):
    link.sendto(bytes.fromhex("0001080006040001") + link.getsockname()[4] + own + bytes(6) + target, ("switch", 0x806, 0, 0, b"\xff" * 6))
    time.sleep(1)
    answers: set[bytes] = set()
    while select.select([link], [], [], 0)[0]:
        packet = link.recv(64)
        if packet[7] == 2 and packet[14:18] == target and packet[24:28] == own:
            answers.add(packet[8:14])
    none, several = (none + 1) * (not answers), (several + 1) * (len(answers) > 1)
    longest_none, longest_several = max(longest_none, none), max(longest_several, several)
print(longest_none, longest_several)
PYTHON
rounds=0
until [ -s "$work/announcers" ]; do
  "$kind"
  rounds=$((rounds + 1))
done
read -r none several < "$work/announcers"
count() { cat "$work"/*.log | grep -c "$1" || true; }
moved=$(pods | comm -13 - "$work/pods" | wc -l)
echo "$kind, $rounds rounds: a node was avoided $(count 'its endpoints get no new') times and failed $(count 'the node has failed') times;" \
  "$moved of $(wc -l < "$work/pods") pods moved; at most $none s without an announcer, and $several s with two"
[ "$moved" = 0 ] || fail "pods have moved"
((none <= MOMENT_SECONDS && several <= MOMENT_SECONDS)) || fail "the address has not had one announcer"
[ ! -s "$work/calls" ] || fail "$(cat "$work/calls")"
