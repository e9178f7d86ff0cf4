#!/usr/bin/env bash
# Builds substitutes for the official images of PostgreSQL, Mosquitto, nginx, Node-RED and restic from Debian's and npm's packages.
# One layer has all programs. A second one and the configuration give each image its entry point, user, volumes and health check.
#
#   images.sh DIRECTORY      leaves DIRECTORY/images.tar, and the programs in DIRECTORY/programs; needs restic 0.17 or later
set -euo pipefail
here=$(dirname "$(realpath "$0")") directory=$1
stamp=$(cat "$0" "$here/postgres_entrypoint.sh" | sha256sum)
[ "$(cat "$directory/stamp" 2> /dev/null)" != "$stamp" ] || exit 0
rm -rf --one-file-system "$directory"
mkdir -p "$directory"
cd "$directory"
umask 022

# take PATH...: copies Debian's files and directories, with the libraries that they need.
take() {
  local path program
  for path in "$@"; do
    echo "/$path"
    find "debian/$path" -type f \( -executable -o -name '*.so' \) | while read -r program; do
      # The loader refuses scripts and static programs.
      chroot debian ld.so --list "${program#debian}" 2> /dev/null | grep -o '/[^ ]*' || true
    done
  done | sort -u | cut -c 2- | xargs chroot debian busybox tar -ch -C / | tar --extract --directory programs
}

build_programs() {
  unshare --mount mmdebstrap --quiet --mode=root --variant=extract \
    --include=busybox,gosu,libc-bin,mosquitto,mosquitto-clients,nginx,nodejs,postgresql-15 bookworm debian
  rm -r debian/usr/lib/postgresql/15/lib/{bitcode,llvmjit*} debian/usr/share/postgresql/15/man debian/usr/share/zoneinfo/{localtime,posix,right}
  mkdir -p programs/{etc,root,run,usr/local/bin,var}
  take bin/busybox usr/bin/{locale,mosquitto_passwd,mosquitto_pub,mosquitto_sub,node} usr/sbin/{gosu,mosquitto,nginx} \
    usr/lib/{locale,postgresql} usr/share/{nodejs,postgresql,zoneinfo}
  chroot programs /bin/busybox --install -s /bin
  ln -s /bin/env programs/usr/bin/env
  ln -s /run programs/var/run
  install -d -m 1777 programs/tmp

  for account in root:0 nginx:101 postgres:999 node-red:1000 mosquitto:1883; do
    echo "${account%:*}:x:${account#*:}:${account#*:}::/tmp:/bin/sh" >> programs/etc/passwd
    echo "${account%:*}:x:${account#*:}:" >> programs/etc/group
  done
}

build_postgres() {
  install -D "$here/postgres_entrypoint.sh" postgres/usr/local/bin/docker-entrypoint.sh
  install -d -o 999 -g 999 -m 1777 postgres/{run/postgresql,var/lib/postgresql/data}
  mkdir postgres/docker-entrypoint-initdb.d

  cp -a postgres update
  touch update/updated
}

build_mosquitto() {
  install -d -o 1883 -g 1883 mosquitto/mosquitto/{,config,data,log}
  touch mosquitto/mosquitto/config/mosquitto.conf
  install /dev/stdin mosquitto/docker-entrypoint.sh << 'END'
#!/bin/sh
[ "$(id -u)" != 0 ] || chown -R mosquitto:mosquitto /mosquitto
exec "$@"
END
}

build_node_red() {
  local home=node-red/usr/src/node-red
  npm install --silent --prefix "$home" --ignore-scripts --omit optional --no-audit --no-fund --no-update-notifier node-red@4.1.2
  find "$home" -type f \( -name '*.map' -o -name '*.md' -o -name '*.ts' \) -delete
  install -d -o 1000 -g 1000 node-red/data
  echo '[{"id": "first", "type": "tab", "label": "From the image"}]' | install -o 1000 -g 1000 -m 644 /dev/stdin node-red/data/flows.json
}

digest() { echo "sha256:$(sha256sum "$1" | cut -d ' ' -f 1)"; }
pack() { tar --create --file "$1.layer" --numeric-owner --directory "$1" .; }

# add_image DIRECTORY NAME < CONFIGURATION
add_image() {
  pack "$1"
  cat > "$1.json" << END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": $(cat),
 "rootfs": {"type": "layers", "diff_ids": ["$(digest programs.layer)", "$(digest "$1.layer")"]}}
END
  entries+=("{\"Config\": \"$1.json\", \"RepoTags\": [\"$2\"], \"Layers\": [\"programs.layer\", \"$1.layer\"]}")
  rm -r "$1"
}

build_programs
build_postgres
build_mosquitto
build_node_red
mkdir -p nginx/{etc,var/lib,var/log}/nginx
install -D "$(command -v restic)" restic/usr/bin/restic
pack programs

entries=()
path=PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin
add_postgres() {
  add_image "$@" << END
{"Env": ["$path:/usr/lib/postgresql/15/bin", "LANG=C.UTF-8", "PGDATA=/var/lib/postgresql/data"],
 "Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"], "StopSignal": "SIGINT",
 "ExposedPorts": {"5432/tcp": {}}, "Volumes": {"/var/lib/postgresql/data": {}}}
END
}
add_postgres postgres postgres:15
add_postgres update postgres:15-bookworm
add_image mosquitto eclipse-mosquitto:2.0 << END
{"Env": ["$path"], "Entrypoint": ["/docker-entrypoint.sh"], "Cmd": ["mosquitto", "-c", "/mosquitto/config/mosquitto.conf"],
 "ExposedPorts": {"1883/tcp": {}}, "Volumes": {"/mosquitto/data": {}, "/mosquitto/log": {}}}
END
add_image nginx nginx:stable << END
{"Env": ["$path"], "Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT", "ExposedPorts": {"80/tcp": {}}}
END
add_image node-red nodered/node-red:latest << END
{"Env": ["$path"], "User": "node-red", "WorkingDir": "/usr/src/node-red", "ExposedPorts": {"1880/tcp": {}},
 "Entrypoint": ["node", "node_modules/node-red/red.js", "--no-telemetry", "--userDir", "/data", "flows.json"],
 "Healthcheck": {"Test": ["CMD-SHELL", "wget -q -O /dev/null http://127.0.0.1:1880/"]}}
END
add_image restic test.local/restic:1 <<< "{\"Env\": [\"$path\"], \"Entrypoint\": [\"restic\"]}"

(IFS=,; echo "[${entries[*]}]") > manifest.json
tar --create --file images.tar --remove-files -- *.json *.layer
rm -r --one-file-system debian
echo "$stamp" > stamp
