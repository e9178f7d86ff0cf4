# shellcheck shell=bash
# A throw-away host for test.sh. dpkg, curl and the packages' scripts are real; the binary and systemd are stand-ins.

LAB=/run/lab
URL=http://127.0.0.1:8000

# program PATH SCRIPT
program() { printf '#!/bin/sh\n%s\n' "$2" > "$1" && chmod +x "$1"; }

# Call it in new namespaces. All later changes to the system stay in memory.
make_host() {
  local directory
  mount -t tmpfs run /run
  mkdir -p $LAB/{bin,dist} /run/systemd/system
  cp -r cross tests/install/coracle $LAB
  cp "$(command -v busybox)" $LAB/bin
  cd $LAB || exit
  for directory in etc usr; do
    mkdir -p overlay/$directory/{upper,work}
    mount -t overlay overlay -o "lowerdir=/$directory,upperdir=overlay/$directory/upper,workdir=overlay/$directory/work" /$directory
  done
  mount -t tmpfs var /var
  rm -rf /etc/coracle /usr/bin/coracle /usr/local/bin/coracle /etc/dpkg/dpkg.cfg.d
  mkdir -p /var/{log,lib/dpkg} /etc/systemd/system

  unset TMPDIR CORACLE_TOKEN http_proxy all_proxy ALL_PROXY
  PATH=$LAB/bin:/usr/sbin:/usr/bin:/sbin:/bin
  ln -s /bin/true bin/sync
  ln -s /bin/true bin/nft
  ln -s /bin/true bin/apt-get
  program bin/journalctl "cat $LAB/journal"
  program bin/systemctl "echo \"\$*\" >> $LAB/systemctl.log
    case \$* in
      *is-active*) test -e $LAB/active ;;
      *start*) touch $LAB/active; PATH=/usr/local/bin:\$PATH coracle up ;;
    esac"
  pretend arm64 aarch64

  busybox ip link set lo up
  busybox httpd -p 127.0.0.1:8000 -h dist
}

# pretend DEBIAN_ARCHITECTURE MACHINE: an empty architecture is a system without dpkg.
pretend() {
  program bin/dpkg "[ \$1 = --print-architecture ] || exec /usr/bin/dpkg \"\$@\"; echo $1"
  program bin/uname "[ \$1 = -m ] || exec /bin/uname \"\$@\"; echo $2"
}

# publish VERSION [ARCH DEBIAN_ARCHITECTURE]: adds packages with the layout of cross/package.sh.
publish() {
  local arch=${2:-aarch64} debian=${3:-arm64}
  local archive=coracle-$1-$arch
  mkdir -p "$archive"/{man,completions}
  touch "$archive"/{man/coracle.1.gz,completions/coracle.{bash,zsh,fish}}
  cp cross/service/* "$archive"
  sed "s/VERSION/$1/" coracle | install /dev/stdin "$archive/coracle"
  (cd "$archive" && sha256sum coracle > SHA256SUMS)
  tar -czf "dist/$archive.tar.gz" "$archive"

  rm -rf deb
  install -D -t deb/usr/bin "$archive/coracle"
  install -D -m 600 -t deb/etc/coracle cross/service/options
  install -D -t deb/DEBIAN cross/debian/{postinst,prerm,postrm}
  [ "$arch" != armv7 ] || install cross/debian/preinst-armv7 deb/DEBIAN/preinst
  echo /etc/coracle/options > deb/DEBIAN/conffiles
  printf '%s\n' 'Package: coracle' "Version: $1" 'Architecture: all' 'Maintainer: test' 'Description: test' > deb/DEBIAN/control
  dpkg-deb -Znone --build deb "dist/coracle_$1_$debian.deb" > /dev/null
  RELEASE_URL=$URL cross/downloads.sh dist > /dev/null
}

# Prints every file that was written, so that a rewrite with the same content shows too.
changes() { find overlay/*/upper /var -type f -printf '%p %i %T@\n' | sort; }
