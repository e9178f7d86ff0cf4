# shellcheck shell=sh
# A node of an earlier release prints restic's list at its full length.
open_repository
set -- snapshots --no-lock --json --tag consistent --tag empty --tag branch-consistent --tag branch-empty
[ -x /.coracle ] || exec restic "$@"
run_step list "$@"
