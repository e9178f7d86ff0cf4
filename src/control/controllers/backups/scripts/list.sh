# shellcheck shell=sh disable=SC2154,SC2086
# Lists the backups. The last line is for the command, which compares what different nodes see.
open_repository
read_backups
print_table $chain
echo "head,$last,$last_cluster,$settings"
