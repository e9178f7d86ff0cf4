# shellcheck shell=sh disable=SC2154,SC2086
# Lists the backups. The lines from `head` on are for the command, which compares what different nodes see.
open_repository
read_backups
print_table $chain
[ -z "$stray" ] || echo "A restored cluster that nobody has confirmed has made the newer backup $stray."
echo "head,$last,$last_cluster,$settings"
for record in $chain; do echo "$record"; done
