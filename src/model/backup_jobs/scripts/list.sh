# shellcheck shell=sh
open_repository
set -- snapshots --no-lock --json --tag consistent --tag empty --tag branch-consistent --tag branch-empty
run_step list "$@"
