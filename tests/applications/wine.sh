# shellcheck shell=bash
# A Windows laptop on the switch of cluster.sh. Needs $wine_root, from tests/release/debian/wine.sh.
# shellcheck disable=SC2154

# What Windows calls %USERPROFILE%.
# shellcheck disable=SC2034 # For the caller.
profile=$work/wine/drive_c/users/root

# in_wine_root COMMAND...: only the named variables pass, so KUBECONFIG does not. The overrides keep Wine from fetching Mono and Gecko.
in_wine_root() {
  chroot "$wine_root" env --ignore-environment --chdir "$PWD" PATH=/usr/bin LANG=C.UTF-8 HOME="$work" XDG_RUNTIME_DIR=/tmp \
    WINEPREFIX="$work/wine" WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml,winemenubuilder.exe,winedbg.exe= "$@"
}

# Runs as a job, which cluster.sh ends.
keep_wine_server() {
  trap 'in_wine_root wineserver --kill; wait' TERM
  in_wine_root wineserver --foreground --persistent &
  wait
}

start_wine() {
  mount --rbind /dev "$wine_root/dev"
  mount --rbind /proc "$wine_root/proc"
  mount -t tmpfs none "$wine_root/tmp"
  mount -t tmpfs none "$wine_root/var/tmp"
  mount --mkdir --bind "$work" "$wine_root$work"

  mkdir "$work/wine"
  cd "$work" || return
  # A server that stays spares each command the start of Windows' services, which would also keep its pipes open.
  keep_wine_server > "$work/wineserver.txt" 2>&1 &
  eventually 30 compgen -G "$wine_root/tmp/*/*/socket"
  in_wine_root wine wineboot --init > "$work/wine.txt" 2>&1
}
