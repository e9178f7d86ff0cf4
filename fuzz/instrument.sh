#!/bin/sh
# The compiler's wrapper for run.sh: adds the counters that guide libFuzzer. $1 is the compiler, $3 the crate.
case $3 in
  build_script_* | '') exec "$@" ;;
  # Tracing comparisons finds the magic numbers of parsers. These crates parse little, and it would slow them down.
  coracle_api | coracle_client | coracle_controllers | coracle_scheduler | coracle_schema | coracle_store | fuzz) ;;
  *) set -- "$@" -Cllvm-args=-sanitizer-coverage-trace-compares ;;
esac
exec "$@" -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
  -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table
