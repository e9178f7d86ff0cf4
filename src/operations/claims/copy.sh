# shellcheck shell=sh
# Copies /old to /data. It runs with `sh -e`, and needs only cp and sync. Busybox's cp fills holes, so sparse files are copied first.

has() {
  for tool; do command -v "$tool" > /dev/null || return 1; done
}

# Skips runs of zeros. The runs that it copies grow from 4 KiB to 1 MiB while there is data.
copy_data() {
  block=0 count=1
  while :; do
    found=$(dd if="$1" bs=4096 skip=$block 2> /dev/null | cmp - /dev/zero 2>&1) || true
    case $found in
      *differ*) found=${found%%,*} ;;
      *) break ;;
    esac
    zeros=$(((${found##* } - 1) / 4096))
    if [ $zeros != 0 ]; then count=1; elif [ $count -lt 256 ]; then count=$((count * 2)); fi
    block=$((block + zeros))
    said=$(dd if="$1" of="$2" bs=4096 skip=$block seek=$block count=$count conv=notrunc 2>&1) || { echo "$said" >&2; exit 1; }
    block=$((block + count))
  done
}

copy_sparse_files() {
  find . -type f -size +64k -exec stat -c '%b %s %i %u:%g %a %n' {} + | while read -r sectors size inode owner mode path; do
    # A name with a line break or a space at its end is cut here, and is left to cp.
    if [ ! -f "$path" ] || [ "$(stat -c %i "$path")" != "$inode" ]; then continue; fi
    [ $((sectors * 512 + 65536)) -le "$size" ] || continue
    mkdir -p "/data/${path%/*}"

    eval "first=\$path_$inode"
    if [ -n "$first" ]; then
      ln "/data/$first" "/data/$path"
      continue
    fi
    eval "path_$inode=\$path"

    truncate -s "$size" "/data/$path"
    copy_data "$path" "/data/$path"
    cmp "$path" "/data/$path"
    chown "$owner" "/data/$path"
    chmod "$mode" "/data/$path"
    touch -r "$path" "/data/$path"
  done
}

if has sleep df awk; then
  while sleep 10; do df -Pm /data | awk 'NR == 2 { print "[copy] " $3 " MiB written" }'; done &
fi

cd /old || exit
if cp --help 2>&1 | { while read -r line; do case $line in *--sparse*) exit 0 ;; esac; done; exit 1; }; then
  cp -a --sparse=always /old/. /data/
elif has find stat dd cmp truncate mkdir ln chown chmod touch; then
  copy_sparse_files
  cp -au /old/. /data/
else
  echo "The image lacks busybox's tools, so sparse files take their full size."
  cp -a /old/. /data/
fi
# Busybox's cp leaves out extended attributes and ACLs. The node mounts its binary for them.
[ ! -x /.coracle ] || /.coracle volume-helper copy-attributes /old /data
sync -f /data
