# shellcheck shell=bash
# The steps of `./dev release-check`, for driver.sh. tests/runner/tools.sh has the functions that install what they need.

HOST=$(uname -m)
SHIPPED=dist/coracle-$HOST
# The manual calls riscv64 untested.
ARCHITECTURES=(aarch64 armv7 armv6 x86_64)
LAST_CHECKOUT=$STATE/last-release
# Only on request: some virtual machines have a /dev/kvm with which a guest hangs.
if [ "${SYSTEM_ACCEL:-}" = kvm ]; then KVM=yes; else KVM=no; fi

# These would make the scripts test something else.
unset BOARD_ARCH BOARD_WORD BOARD_DISK BINARY INTO COMPRESSION CARGO_TARGET_DIR

# An input is an architecture, or `last-release`.
files_of() {
  if [ "$1" = last-release ]; then
    echo "${CORACLE_LAST_RELEASE:-$LAST_CHECKOUT/$SHIPPED}"
  else
    printf '%s\n' dist/coracle{,-witness}-"$1"
  fi
}

recipe_of() {
  if [ "$1" = last-release ]; then last_release; else product_checksum; fi
  declare -f build build_product build_last_release
}

build() {
  [[ $1 != last-release || -z ${CORACLE_LAST_RELEASE:-} ]] || return 0
  install_packages "${BUILD_PACKAGES[@]}" "${CROSS_PACKAGES[@]}"
  install_rust
  if [ "$1" = last-release ]; then build_last_release; else build_product "$1"; fi
}

# All architectures get the same version, even if the manual or a test changes between their builds.
build_product() {
  local committed
  committed=$(product_build)
  CORACLE_BUILD=$committed cross/build.sh "$1"
}

# Prints the newest commit that has a recorded snapshot.
last_release() { dirname tests/compatibility/releases/*/snapshot | xargs basename -a | xargs git rev-list --max-count 1; }

build_last_release() {
  local commit
  commit=$(last_release)
  [ -d "$LAST_CHECKOUT/.git" ] || git clone --quiet --shared . "$LAST_CHECKOUT"
  [ "$(git -C "$LAST_CHECKOUT" rev-parse HEAD)" = "$commit" ] || git -C "$LAST_CHECKOUT" checkout --quiet --force "$commit"

  cd "$LAST_CHECKOUT" || return
  unset RUSTUP_TOOLCHAIN CORACLE_BUILD
  install_rust
  cross/build.sh "$HOST" coracle
}

privileged() { as_root env "PATH=$PATH" "$@"; }

privileged_with_rust() {
  privileged "CARGO_HOME=${CARGO_HOME:-$HOME/.cargo}" "RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}" \
    ${RUSTUP_TOOLCHAIN:+"RUSTUP_TOOLCHAIN=$RUSTUP_TOOLCHAIN"} "$@"
}

# install_from_conda DIRECTORY PROGRAM PACKAGE…
install_from_conda() {
  [ -x "$TOOLS/$1/bin/$2" ] || micromamba create --quiet --yes --prefix "$TOOLS/$1" --channel conda-forge "${@:3}"
  PATH=$TOOLS/$1/bin:$PATH
}

install_helm() { install_from_conda helm helm kubernetes-helm; }
install_docker_compose() { install_from_conda docker-compose docker-compose docker-compose; }
install_proxies() { install_from_conda proxies traefik traefik=3.7 nginx=1.31; }
# Debian's is too old to run a node.
install_valgrind() { install_from_conda valgrind valgrind 'valgrind>=3.27'; }

install_for_compose() {
  install_packages "${NODE_PACKAGES[@]}" curl debian-archive-keyring e2fsprogs iproute2 jq mmdebstrap python3-venv
  install_nodejs
  install_kubectl
  install_restic
}

# Only unpacked: the package would start a service, and conflicts with Docker's.
unpack_containerd() {
  local containerd=$TOOLS/containerd
  [ -x "$containerd/unpacked/usr/bin/containerd" ] || cross/unpack-debian.sh trixie containerd 1.7 "$containerd"
  PATH=$containerd/unpacked/usr/bin:$PATH
}

install_for_benches() {
  install_packages "${BUILD_PACKAGES[@]}" "${NODE_PACKAGES[@]}" "${ENDURANCE_PACKAGES[@]}" python3-venv
  install_kubectl
}

install_kubernetes() {
  install_packages conntrack containernetworking-plugins etcd-server iptables
  unpack_containerd
  install_from_conda kubernetes kubelet kubernetes-{server,node}=1.34 coredns
}

# cargo_as_root VERB OPTION…: cargo runs as the user, and its programs as root, with the binary that ships.
cargo_as_root() {
  local runner=()
  [ "$EUID" = 0 ] || runner=(--config "target.'cfg(unix)'.runner='tests/as_root.sh'")
  CORACLE_BIN=$PWD/$SHIPPED cargo "$1" --locked "${runner[@]}" "${@:2}"
}

# rust_benches NAME…: a bench that lacks a peer only says so, which must fail the step.
rust_benches() {
  install_rust
  cargo_as_root bench "${@/#/--bench=}" 2>&1 | awk '{ print } /NOT RUN/ { code = 1 } END { exit code }'
}

# python_bench DIRECTORY
python_bench() { privileged python3 -B "$1" "$SHIPPED" --logs "$(mktemp -d "$STATE/${1##*/}-XXX")"; }

# in_lab DIRECTORY COMMAND
in_lab() {
  install_packages "${BUILD_PACKAGES[@]}" "${NODE_PACKAGES[@]}" "${ENDURANCE_PACKAGES[@]}" xz-utils
  privileged python3 -B "$1" "$2" "$SHIPPED" --logs "$(mktemp -d "$STATE/${1##*/}-$2-XXX")"
}

on_emulated_system() {
  install_packages "${NODE_PACKAGES[@]}" curl debian-archive-keyring dnsmasq-base e2fsprogs fdisk iproute2 mmdebstrap mtools \
    openssh-client python3-venv qemu-system-x86
  install_rust
  install_kubectl
  # The package's licence notices come from the user's Rust.
  privileged_with_rust "$@"
}

step advisories '' 'known faults of the dependencies; needs the network, and is never skipped'
check_advisories() {
  install_packages "${BUILD_PACKAGES[@]}" git
  install_rust
  install_cargo_deny
  cargo-deny --locked check advisories
}

step rustdoc '' "the crates' documentation" src
check_rustdoc() {
  install_packages "${BUILD_PACKAGES[@]}" "${CROSS_PACKAGES[@]}"
  install_rust
  cross/check.sh doc
}

step fuzz '' 'each fuzz target for ten seconds, guided by coverage' fuzz
check_fuzz() {
  install_packages "${BUILD_PACKAGES[@]}" g++ libclang-rt-19-dev
  install_rust
  fuzz/run.sh
}

step board aarch64 'an emulated aarch64 board with pure cgroup v2, and power cuts'
check_board() {
  install_packages "${BOARD_PACKAGES[@]}"
  cross/board/suite.sh
}

step board-nfs aarch64 'NFS volumes on that board'
check_board_nfs() {
  install_packages "${BOARD_PACKAGES[@]}"
  BOARD_WORD=nfs cross/board/test.sh
}

step pi "aarch64 $HOST" 'the Debian package on an emulated Raspberry Pi 3 B joins a cluster and serves a pod'
check_pi() {
  local package
  install_packages "${BOARD_PACKAGES[@]}" "${NODE_PACKAGES[@]}" curl iproute2 python3-venv
  install_rust
  install_kubectl
  package=$(cross/package.sh aarch64 | tail -n 1)
  trap 'as_root chown -R "$UID" target/emulated-board' EXIT
  privileged cross/board/pi.sh "$package" "$SHIPPED"
}

step large-pages "aarch64 $HOST" 'the Debian package runs the demo and a replicated claim with pages of 16 KiB'
check_large_pages() {
  local package
  install_packages "${BOARD_PACKAGES[@]}" "${NODE_PACKAGES[@]}" busybox-static iproute2 python3-venv
  install_rust
  install_kubectl
  package=$(cross/package.sh aarch64 | tail -n 1)
  trap 'as_root chown -R "$UID" target/emulated-board' EXIT
  privileged cross/board/large_pages.sh "$package" "$SHIPPED"
}

step packages "$HOST" "this machine's archive and Debian package, and the demo from the latter"
check_packages() {
  install_packages "${NODE_PACKAGES[@]}" file iproute2
  install_rust
  cross/package.sh "$HOST" | xargs tests/release/packages.sh "$SHIPPED" "$STATE/unpacked"
  privileged unshare --net sh -ec "ip link set lo up; $STATE/unpacked/usr/bin/coracle demo --once"
}

step compatibility "$HOST" 'the data, snapshots, volumes and channels of every release'
check_compatibility() { in_lab tests/compatibility check; }

step upgrade "$HOST last-release" 'a rolling upgrade from the last release, and back; CORACLE_LAST_RELEASE may name its binary'
check_upgrade() {
  install_packages "${NODE_PACKAGES[@]}" busybox-static curl e2fsprogs iproute2 python3-venv skopeo
  install_kubectl
  privileged tests/applications/upgrade.sh "$(files_of last-release)" "$SHIPPED"
}

step hub-upgrade "$HOST last-release" 'a hub and its sites go from the last release to this version and back, in either order'
check_hub_upgrade() {
  install_packages "${NODE_PACKAGES[@]}" iproute2 python3-venv
  install_kubectl
  privileged tests/applications/hub_upgrade.sh "$(files_of last-release)" "$SHIPPED"
}

step costs "$HOST last-release" 'instructions and bytes written, compared with the last release; needs micromamba'
check_costs() {
  install_packages "${NODE_PACKAGES[@]}" "${ENDURANCE_PACKAGES[@]}"
  install_valgrind
  privileged python3 -B tests/costs "$(files_of last-release)" "$SHIPPED" --logs "$(mktemp -d "$STATE/costs-XXX")"
}

step containerd "$HOST" 'the files and the process of 300 generated images, compared with containerd'
check_containerd() {
  install_packages "${NODE_PACKAGES[@]}" "${ENDURANCE_PACKAGES[@]}" curl gcc libarchive-tools libc6-dev umoci
  unpack_containerd
  privileged python3 -B tests/containerd "$SHIPPED" --logs "$(mktemp -d "$STATE/containerd-XXX")"
}

step applications "$HOST" 'PostgreSQL, Traefik, Prometheus and others on three nodes; needs micromamba'
check_applications() {
  install_for_applications
  privileged tests/applications/run.sh "$SHIPPED"
}

step backups "$HOST" 'two databases return from their backups on new boards; needs micromamba'
check_backups() {
  install_for_applications
  privileged tests/applications/backups.sh "$SHIPPED"
}

step site-restore "$HOST" 'a deleted namespace is adopted, and a whole site returns from S3 on one new board; needs micromamba'
check_site_restore() {
  install_for_applications
  privileged tests/applications/site_restore.sh "$SHIPPED"
}

step earlier-backups "$HOST last-release" "the last release's backups restore, from a directory and by S3; needs micromamba"
check_earlier_backups() {
  install_for_applications
  privileged tests/applications/earlier_backups.sh "$SHIPPED" "$(files_of last-release)"
}

step move "$HOST" 'PostgreSQL keeps its rows through a move of the data directory, with power cuts; needs micromamba'
check_move() {
  install_for_applications
  privileged tests/applications/move.sh "$SHIPPED"
}

step volumes "$HOST" 'two databases on replicated volumes, while boards are killed and cut off; needs micromamba'
check_volumes() {
  install_for_applications
  privileged tests/applications/volumes.sh "$SHIPPED"
}

step bad-links "$HOST" 'fast failover moves nothing wrongly, in five minutes of each kind of trouble'
check_bad_links() {
  local kind
  install_packages "${NODE_PACKAGES[@]}" e2fsprogs iproute2 iputils-ping python3-venv
  install_kubectl
  for kind in wifi stalled_card one_direction halves comes_and_goes no_servers calm; do
    privileged tests/applications/bad_links.sh "$SHIPPED" "$kind" 300
  done
}

step ingress "$HOST" "gRPC and other real clients of the ingress, and its answers beside Traefik's and nginx's; needs micromamba"
check_ingress() {
  install_packages "${NODE_PACKAGES[@]}" apache2-utils curl iproute2 openssl python3-grpcio python3-venv
  install_kubectl
  privileged tests/applications/ingress_proxy.sh "$SHIPPED"
  install_proxies
  privileged tests/applications/ingress_comparison.sh "$SHIPPED" "$(command -v traefik)" "$(command -v nginx)"
}

step compose "$HOST" 'a Compose project keeps its data through an update, a reboot, a dead board and a restore'
check_compose() {
  install_for_compose
  privileged tests/applications/compose.sh "$SHIPPED"
}

step compose-and-docker "$HOST" 'a project goes from a real Docker engine to two boards, and back; needs micromamba'
check_compose_and_docker() {
  local engine
  install_for_compose
  # The engine has its own, but the node needs the host's to pass Docker's firewall.
  install_packages iptables
  install_docker_compose
  engine=$(privileged "CORACLE_DEBIAN_ROOTS=${CORACLE_DEBIAN_ROOTS:-}" tests/compose/install_engine.sh)
  privileged tests/applications/compose_and_docker.sh "$SHIPPED" "$(command -v docker-compose)" "$engine"
}

step compose-upgrade "$HOST last-release" "the last release's project goes through the upgrade, a restore and a dead board"
check_compose_upgrade() {
  install_for_compose
  privileged tests/applications/compose_upgrade.sh "$(files_of last-release)" "$SHIPPED"
}

step docker-answers '' "a real Docker engine still gives the recorded answers to the Compose scenarios; needs micromamba"
check_docker_answers() {
  local engine
  install_packages "${ENDURANCE_PACKAGES[@]}" "${COMPOSE_PACKAGES[@]}" mmdebstrap
  install_docker_compose
  engine=$(privileged "CORACLE_DEBIAN_ROOTS=${CORACLE_DEBIAN_ROOTS:-}" tests/compose/install_engine.sh)
  privileged python3 -B tests/compose verify "$(command -v docker-compose)" --engine "$engine" \
    --logs "$(mktemp -d "$STATE/compose-verify-XXX")"
}

step compose-scenarios "$HOST" "the Compose scenarios, compared with Docker's recorded answers"
check_compose_scenarios() {
  install_packages "${COMPOSE_PACKAGES[@]}"
  in_lab tests/compose check
}

step releases "$HOST last-release" 'sites of this and the last release follow a channel; needs micromamba'
check_releases() {
  install_for_applications
  install_packages busybox-static skopeo
  install_helm
  privileged tests/applications/releases.sh "$SHIPPED"
  privileged tests/applications/releases_upgrade.sh "$(files_of last-release)" "$SHIPPED"
}

step windows-client x86_64 'the client for Windows, under Wine, with a cluster, a hub and a site; needs micromamba'
check_windows_client() {
  local wine target=x86_64-pc-windows-gnu
  install_for_applications
  install_packages busybox-static gcc-mingw-w64-x86-64-win32 jq
  install_rust
  rustup target add $target
  cargo build --locked --release --package coracle-laptop --target $target
  wine=$(privileged "CORACLE_DEBIAN_ROOTS=${CORACLE_DEBIAN_ROOTS:-}" tests/release/debian/wine.sh)
  privileged tests/applications/windows_client.sh "$SHIPPED" target/$target/release/coracle.exe "$wine"
}

step fleet "$HOST" 'a hub of three and ten sites behind NAT, with kubectl, Helm and a browser; needs micromamba' tests/fleet
check_fleet() {
  install_packages "${BUILD_PACKAGES[@]}" "${NODE_PACKAGES[@]}" busybox-static chromium iproute2 python3-venv tinyproxy-bin
  install_rust
  install_kubectl
  install_helm
  CORACLE_TESTS_STRICT=1 FLEET_SITES=10 FLEET_LOGS=$(mktemp -d "$STATE/fleet-XXX") cargo_as_root test --test fleet
}

step storm "$HOST" 'ten rounds of overlapping faults; needs x86_64'
check_storm() { in_lab tests/endurance storm; }

step census "$HOST" 'repeated operations, after which nothing may have grown'
check_census() {
  install_restic
  in_lab tests/endurance census
}

step slow-cards "$HOST" 'pulls and bulk writes on slow cards cause no election'
check_slow_cards() { in_lab tests/endurance slow-cards; }

step full-cluster "$HOST" 'heavy loads on a full cluster of slow servers'
check_full_cluster() {
  install_restic
  in_lab tests/endurance full-cluster
}

step spoil "$HOST" '200 spoiled applications, about which status must agree with a real client'
check_spoil() { in_lab tests/endurance spoil; }

step board-cards aarch64 'three emulated boards form a cluster from their SD cards alone'
check_board_cards() {
  install_packages "${BOARD_PACKAGES[@]}"
  cross/board/cards.sh
}

step board-volumes armv7 'databases on replicated volumes of emulated 32-bit boards, with power cuts'
check_board_volumes() {
  install_packages "${BOARD_PACKAGES[@]}" mmdebstrap openssh-client
  # It runs as root, and the other steps must be able to write to the same directories.
  trap 'as_root chown -R "$UID" target/emulated-{board,lab}' EXIT
  privileged cross/board/volumes.sh
}

step board-full armv7 "a direct bind and the full cluster's objects on a 32-bit server of 512 MiB, with power cuts"
check_board_full() {
  install_packages "${BOARD_PACKAGES[@]}" openssh-client python3
  cross/board/full_server.py
}

step hil 'aarch64 armv7' 'installation, faults and removal on three emulated boards, over SSH' tests/hil
check_hil() {
  install_packages "${BOARD_PACKAGES[@]}" openssh-client
  install_rust
  install_kubectl
  HIL_BOARDS=emulated cargo test --locked --test hil
}

step system x86_64 'the Debian package under systemd, with DHCP, Docker and firewalls'
check_system() { on_emulated_system cross/system/test.sh; }

step system-readme x86_64 "the README's steps for a board, with the defaults of Raspberry Pi OS" README.md docs
check_system_readme() { on_emulated_system cross/system/readme.sh; }

step first-board x86_64 "the README's command for the first real board, with those defaults" README.md tests/hil
check_first_board() {
  install_for_boards
  cargo test --locked --no-run --test hil
  trap 'as_root chown -R "$UID" dist target/hil' EXIT
  on_emulated_system cross/system/first_board.sh
}

step system-cards x86_64 'two identical SD cards with those defaults join a server'
check_system_cards() { on_emulated_system cross/system/cards.sh; }

step system-disks x86_64 'disks that come three minutes late or are pulled out, move-data and the UPS command, under systemd' docs
check_system_disks() {
  local file_system
  install_packages binutils btrfs-progs busybox-static xfsprogs
  on_emulated_system cross/system/disks.sh
  for file_system in xfs btrfs; do
    on_emulated_system cross/system/disks.sh --file-system "$file_system" --late 60 link pod
  done
}

step system-reboots x86_64 'three servers with PostgreSQL and a Deployment reboot in turn, under systemd'
check_system_reboots() {
  install_packages binutils postgresql-client
  on_emulated_system cross/system/reboots.sh
}

step fresh-debian '' 'the demo and the tests, as an ordinary user of a fresh Debian' .
check_fresh_debian() {
  local changes
  changes=$(git status --porcelain)
  [ -z "$changes" ] || fail "this step tests a clone of HEAD; commit your changes first"
  install_packages debian-archive-keyring mmdebstrap
  install_rust
  privileged_with_rust "CORACLE_DEBIAN_ROOTS=${CORACLE_DEBIAN_ROOTS:-}" tests/release/debian/fresh.sh
}

# compile_suite SUITE: prints the path of its program.
compile_suite() {
  cargo test --locked --no-run --message-format json-render-diagnostics --test "$1" |
    sed -n 's|.*"executable":"\([^"]*/out/[^"/]*\)".*|\1|p'
}

step debian-kernel x86_64 "the suites runtime and node on Debian's kernel, with cgroup v2 and AppArmor" tests/{node,runtime}
check_debian_kernel() {
  local suite program
  install_packages "${BUILD_PACKAGES[@]}" debian-archive-keyring e2fsprogs mmdebstrap python3-venv qemu-system-x86
  install_rust
  install_kubectl
  for suite in runtime node; do
    program=$(compile_suite "$suite")
    # The guest lacks a compiler and git, which two tests need. The other skipped tests need a debug build's crash points.
    privileged "CORACLE_DEBIAN_ROOTS=${CORACLE_DEBIAN_ROOTS:-}" CORACLE_BIN=dist/coracle-x86_64 CORACLE_TESTS_STRICT=1 \
      tests/release/debian/kernel.sh --kvm $KVM --clock guest --limit 12h "$program" --include-ignored --test-threads 2 \
      --color never --skip demo_runs_with_each_installed_program --skip a_stamped_binary \
      --skip crashes::at_every_step --skip nothing_stays_mounted
  done
}

step small-board x86_64 "memory pressure and AppArmor on Debian's kernel with 512 MiB"
check_small_board() {
  install_packages debian-archive-keyring e2fsprogs mmdebstrap python3-venv qemu-system-x86
  install_kubectl
  privileged "CORACLE_DEBIAN_ROOTS=${CORACLE_DEBIAN_ROOTS:-}" CORACLE_BIN=dist/coracle-x86_64 tests/release/debian/kernel.sh \
    --kvm $KVM --memory 512M --clock guest --binary dist/coracle-x86_64 tests/release/debian/small_board.sh
}

# The benches fail if they cannot measure. Their logs have the figures, which a person compares with the budgets.

step bench-api "$HOST aarch64" 'requests, pods and memory beside Kubernetes; needs micromamba' benches
check_bench_api() {
  install_for_benches
  install_kubernetes
  rust_benches api
}

step bench-nodes "$HOST" 'writes beside etcd, DNS beside dnsmasq, a large hub, idle nodes and little memory'
check_bench_nodes() {
  install_for_benches
  install_packages dnsmasq-base etcd-server
  rust_benches quorum dns hub idle
  privileged benches/memory_cap.sh "$SHIPPED" 40
}

step bench-boards "$HOST" 'a cold start, a pull and a full cluster beside Kubernetes; needs micromamba'
check_bench_boards() {
  install_for_benches
  install_packages dnsperf nghttp2-client
  install_kubernetes
  install_proxies
  install_helm
  python_bench benches/cold_start
  python_bench benches/pull
  python_bench benches/full_cluster
}

step bench-traffic "$HOST" 'the ingress beside nginx and Traefik, and a failover beside keepalived; needs micromamba'
check_bench_traffic() {
  install_for_benches
  install_packages keepalived nghttp2-client
  install_proxies
  privileged benches/ingress.sh "$SHIPPED"
  privileged env ROUTES=20 benches/ingress.sh "$SHIPPED"
  privileged benches/failover.sh "$SHIPPED"
}

step bench-cards "$HOST" 'replicated volumes, and the writes of short and failing pods and of the history; needs micromamba'
check_bench_cards() {
  install_for_benches
  install_for_applications
  privileged benches/volumes.sh "$SHIPPED"
  privileged benches/wear.sh "$SHIPPED"
  privileged benches/failing_pods.sh "$SHIPPED"
  install_rust
  privileged benches/history.sh "$(cargo bench --locked --package coracle-history --no-run 2>&1 | sed -n 's/^ *Executable .*(\(.*\))$/\1/p')"
}

step bench-links "$HOST" "the bytes of an idle agent, and of a release's deltas"
check_bench_links() {
  local version wheels=$TOOLS/wheels
  install_for_benches
  install_packages skopeo
  privileged benches/idle_agent.sh "$SHIPPED" 660 3 idle

  python3 -m venv "$wheels"
  for version in 4.2.10 4.2.16; do "$wheels/bin/pip" download --quiet --no-deps --dest "$wheels" "django==$version"; done
  benches/release_deltas.sh "$SHIPPED" "$wheels"/*-4.2.{10,16}-*.whl
}

step bench-console "$HOST" 'the cost of a console that is left open'
check_bench_console() {
  install_for_benches
  install_packages chromium
  python_bench benches/open_console
}

step chart '' "the manual's chart shows its table" docs
check_chart() {
  python3 -B benches/chart.py
  git diff --exit-code docs/reference/benchmarks.svg
}

step all-packages "${ARCHITECTURES[*]}" 'the archives and Debian packages of all architectures but riscv64'
check_all_packages() {
  local arch
  install_packages file qemu-user-static
  install_rust
  for arch in "${ARCHITECTURES[@]}"; do
    cross/package.sh "$arch" | xargs tests/release/packages.sh "dist/coracle-$arch" "$STATE/unpacked"
  done
}
