# shellcheck shell=sh disable=SC2154
# The second pass runs while the claim's pods are paused. restic stores its snapshot also if it cannot read files, so that is
# a draft too, until the next step tags it.
read -r _ parent may_be_empty is_shared _ _ tags < /cache/draft

save() {
  back_up --parent "$1" --tag "$2" && return
  [ "$code" != 3 ] || echo "Some files cannot be read, so this backup does not count." >&2
  exit "$code"
}

# Otherwise a later write to a mapped page that is dirty now would keep the file's time, and the next backup would miss it.
sync -f /data
kind=consistent
has_files /data || kind=empty
[ $kind = consistent ] || [ "$may_be_empty" = yes ] || refuse_empty_volume

save "$parent" "$draft"
# `restic tag` needs the repository for itself. A further pass does not, and reads no file again.
[ "$is_shared" = no ] || save "$snapshot" "$branch$kind,$tags"
echo "$kind $snapshot" > /cache/saved
