#!/usr/bin/env bash
# Builds the one image that has all programs of the suite: Debian's, and Argo CD, Traefik, Prometheus and restic from conda-forge.
# Debian's Prometheus cannot discover Kubernetes' objects.
#
#   image.sh DIRECTORY      leaves DIRECTORY/image.tar, and its files in DIRECTORY/root
set -euo pipefail
directory=$1
stamp=$(sha256sum < "$0")
[ "$(cat "$directory/stamp" 2> /dev/null)" != "$stamp" ] || exit 0
rm -rf --one-file-system "$directory"
mkdir -p "$directory"
cd "$directory"

packages=busybox,curl,git,mosquitto,mosquitto-clients,patroni,postgresql,redis-server,systemd
unused=()
for path in '/usr/share/doc/*' '/usr/share/man/*' '/usr/share/locale/*' '/usr/lib/*/libLLVM*' '/usr/lib/*/libz3*' \
  '/usr/lib/postgresql/*/lib/bitcode/*'; do
  unused+=("--dpkgopt=path-exclude=$path")
done
unshare --mount mmdebstrap --quiet --variant=apt --include="$packages" --dpkgopt=force-unsafe-io "${unused[@]}" \
  --mode=root bookworm root
micromamba create --quiet --yes --prefix "$PWD/conda" --channel conda-forge argocd-cli=3 traefik=3 prometheus restic=0.18
cp conda/bin/{argocd,traefik,prometheus,restic} root/usr/local/bin/
(cd root && ln -s /usr/lib/postgresql/15/bin/{initdb,pg_basebackup,pg_controldata,pg_ctl,pg_isready,pg_rewind,postgres,psql} usr/local/bin/)

tar --create --file layer.tar --numeric-owner --exclude './dev/*' --directory root .
cat > config.json << END
{"architecture": "$(dpkg --print-architecture)", "os": "linux",
 "config": {"Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"], "StopSignal": "SIGTERM"},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}}
END
echo '[{"Config": "config.json", "RepoTags": ["test.local/programs:1"], "Layers": ["layer.tar"]}]' > manifest.json
tar --create --file image.tar --remove-files manifest.json config.json layer.tar
rm -r --one-file-system conda
echo "$stamp" > stamp
