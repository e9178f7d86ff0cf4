#!/usr/bin/env bash
# Tests the Debian package on emulated x86-64 boards that boot Debian as people have it (root.sh), with a DHCP server that comes late:
#
#   cross/system/test.sh [--quick] [BINARY]     default: dist/coracle-x86_64
#
# Two boards form a cluster in either order, get new addresses, and live with Docker, ufw and firewalld; PostgreSQL survives a reboot.
# --quick: one board, its first boot and a reboot. Needs what root.sh needs, qemu-system-x86 and dnsmasq-base.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin:/sbin
arguments=("$@") boards=(1 2) root=$PWD/target/emulated-system/full
packages=(--download firewalld docker.io apparmor ufw python3-firewall postgresql-17)
[ "${1:-}" != --quick ] || { shift; boards=(1) root=$PWD/target/emulated-system/quick packages=(); }
coracle=$(realpath "${1:-dist/coracle-x86_64}")
if [ -z "${SYSTEM_ISOLATED:-}" ]; then
  cross/system/root.sh "$root" "${packages[@]}"
  SYSTEM_ISOLATED=1 exec unshare --net --mount cross/system/test.sh "${arguments[@]}"
fi
. cross/system/boards.sh

# The pods use the board's own programs, so no registry is needed.
PROGRAMS='[{name: usr, hostPath: {path: /usr}}, {name: users, hostPath: {path: /etc/passwd}}, {name: srv, hostPath: {path: /srv}}]'
MOUNTS='[{name: usr, mountPath: /usr}, {name: usr, mountPath: /lib, subPath: lib}, {name: usr, mountPath: /lib64, subPath: lib64},
  {name: usr, mountPath: /bin, subPath: bin}, {name: users, mountPath: /etc/passwd}, {name: srv, mountPath: /srv}]'
WEB="
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      volumes: $PROGRAMS
      containers:
      - name: web
        image: coracle.local/hello
        securityContext: {runAsUser: 0}
        lifecycle: {preStop: {exec: {command: [/usr/bin/touch, /srv/hook-has-run]}}}
        volumeMounts: ${MOUNTS//$'\n'/}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}"

# Every board's node port leads to the pods of all boards, and pods find the Service by its name.
serves_page() {
  local board answers
  for board in "${boards[@]}"; do
    answers=$(for _ in {1..12}; do curl -sS --noproxy '*' --fail --max-time 5 "http://$(address "$board"):30080/" || exit; done)  || return
    [ "$(grep -o 'Hello from [a-z0-9-]*' <<< "$answers" | sort -u | tee /dev/stderr | wc -l)" = ${#boards[@]} ] || return
  done
  # shellcheck disable=SC2016 # The board's shell expands it.
  on 1 'for pod in $(coracle get pods -l app=web -o name); do coracle exec $pod -- /usr/bin/curl -sS --max-time 20 http://web/; done'
}
has_addresses() {
  local board
  for board in "${boards[@]}"; do
    on 1 "coracle get node pi$board -o wide | grep -w Ready | grep -w $(address "$board")" || return
  done
  on 1 "coracle get endpointslice kubernetes | grep -w $(address 1) && grep -w $(address 1) /var/lib/coracle/admin.kubeconfig"
}
works() {
  await "$1: the nodes are not Ready at their addresses" has_addresses
  await "$1: the page is not served" serves_page
  passed "$1"
}
on_all() { for board in "${boards[@]}"; do must "$board" "$1"; done; }

# first_boot BOARD…: the boards start in this order, and then the DHCP server.
first_boot() {
  local board token
  stop_dhcp
  rm -f "$work/seed"
  token=$("$coracle" token create --seed "$work/seed" --ttl 0 2> /dev/null)
  must 1 "echo $(base64 -w 0 "$work/seed") | base64 -d > /etc/coracle/cluster-seed.json
    mkdir -p /etc/coracle/manifests; echo '$WEB' > /etc/coracle/manifests/web.yaml"
  [ ${#boards[@]} = 1 ] || must 2 "printf 'CORACLE_OPTIONS=\"--join pi1.local\" # the first board\nCORACLE_TOKEN=$token\n' > /etc/coracle/options"
  for board in "$@"; do
    must "$board" 'systemctl enable coracle'
    reboot_board "$board"
  done
  start_dhcp 10
  works "first boot in the order $*, before the DHCP server"
}

new_addresses() {
  stop_dhcp
  on_all 'nmcli networking off'
  start_dhcp 20
  on_all 'nmcli networking on'
  works "both boards have new addresses"
}

# firewall NAME ENABLE RELOAD DISABLE
firewall() {
  on_all "$2"
  if [ "$1" != Docker ]; then
    must 1 "coracle doctor | grep 'warn  firewall: $1 blocks'" && cat "$work/last"
    on_all 'coracle doctor --fix | grep -e "fixed" -e firewall | tee /dev/stderr | grep -q "^ok    firewall"'
  fi
  works "with $1"
  on_all "$3"
  works "with $1, reloaded"
  reboot_board 2
  [ "$1" != Docker ] || await "Docker sets no policy" on 2 'iptables -S FORWARD | grep -x -e "-P FORWARD DROP"'
  works "with $1, after a reboot"
  on_all "$4"
}

postgres() {
  local bin=/usr/lib/postgresql/17/bin
  local psql="coracle exec postgres -- $bin/psql -h 127.0.0.1 -Atc"
  must 1 "coracle apply -f - <<POD
apiVersion: v1
kind: Pod
metadata: {name: postgres}
spec:
  nodeName: pi1
  securityContext: {runAsUser: \$(id -u postgres)}
  volumes: $PROGRAMS
  containers:
  - name: postgres
    image: coracle.local/hello
    command: [$bin/postgres, -D, /srv/postgres, -k, /dev/shm]
    volumeMounts: ${MOUNTS//$'\n'/}
POD"
  await "PostgreSQL does not start" on 1 "$psql 'create table crew as select 7'"
  reboot_board 1
  await "PostgreSQL does not start again" on 1 "$psql 'table crew' | grep -x 7"
  must 1 'coracle logs postgres | tee /dev/stderr | grep "database system was shut down at"'
  passed "PostgreSQL has shut down cleanly at the reboot"
}

make_downloads
for board in "${boards[@]}"; do
  printf '#cloud-config\nhostname: pi%s\n' "$board" > "$work/user-data"
  write_card "$board"
  copy_to_card "$board" "$work/user-data" "$work"/dist/{install.sh,SHA256SUMS,*.deb}
  power_on "$board"
done
for board in "${boards[@]}"; do await "pi$board does not boot" has_booted "$board"; done
# shellcheck disable=SC2016 # The board's shell expands it.
on_all 'sh /boot/firmware/install.sh --no-start; [ "$(stat -fc %T /sys/fs/cgroup)" = cgroup2fs ]'
passed "the package is installed"

if [ ${#boards[@]} = 1 ]; then
  first_boot 1
  must 1 'systemctl restart coracle; [ ! -e /srv/hook-has-run ]'
  works "a restart of the service leaves the pod running"
  reboot_board 1
else
  first_boot 2 1
  on_all 'systemctl disable --now coracle; coracle reset --yes; rm -f /srv/hook-has-run'
  first_boot 1 2
  new_addresses
  # Docker sets its policy only if it is the one that turns forwarding on.
  must 2 'mkdir /etc/systemd/system/docker.service.d; printf "[Unit]\nBefore=coracle.service\n" > /etc/systemd/system/docker.service.d/first.conf'
  firewall Docker 'systemctl enable --now docker' 'iptables -F FORWARD; systemctl restart docker' \
    'systemctl disable --now docker docker.socket containerd; iptables -P FORWARD ACCEPT'
  firewall ufw 'ufw --force enable' 'ufw reload' 'ufw disable'
  # Debian's cloud-init conflicts with firewalld.
  on_all 'dpkg --remove cloud-init; dpkg --install /var/cache/downloads/*.deb'
  firewall firewalld 'systemctl enable --now firewalld; timeout 200 sh -c "until firewall-cmd --state; do sleep 1; done"' \
    'firewall-cmd --reload' 'systemctl disable --now firewalld'
  postgres
fi
must 1 '[ -e /srv/hook-has-run ]'
works "the reboot has run the pod's hook"
echo "system: all checks passed in $SECONDS s"
