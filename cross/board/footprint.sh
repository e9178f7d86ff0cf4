#!/bin/sh
# Runs on the emulated board: measures the time from power-on to Ready, and the node's memory with five pods.
#
#   cross/board/boot.sh dist/coracle-aarch64 cross/board/footprint.sh 256M
node() { pidof coracle | tr ' ' '\n' | sort -n | head -n 1; }
memory() { grep -E '^(VmRSS|RssAnon|RssFile)' "/proc/$(node)/status" | tr -s '\t \n' ' '; }

coracle doctor --fix > /dev/null
begun=$(cut -d' ' -f1 /proc/uptime)
coracle up > /tmp/up.log 2>&1 &
until_true 120 grep -q 'the node is up' /tmp/up.log || failed "the node is not up"
ready() { coracle get nodes --no-headers | grep -qw Ready; }
until_true 60 ready || failed "the node is not Ready"
echo "Ready $(cut -d' ' -f1 /proc/uptime) s after power on; the node's process began at $begun s"
echo "without pods: $(memory)"

coracle create deployment five --image=coracle.local/hello --replicas=5 || failed "no Deployment"
coracle rollout status deployment/five --timeout=180s || failed "the pods do not run: $(coracle get pods)"
# The node returns free memory when it has been idle for a while.
sleep 70
echo "with 5 pods: $(memory)"
for process in $(pidof coracle); do
  [ "$process" = "$(node)" ] || grep -h RssAnon "/proc/$process/status"
done | awk '{ all += $2; count++ } END { print "their " count " shims and programs, private memory: " all " kB" }'
free -m | head -n 2
