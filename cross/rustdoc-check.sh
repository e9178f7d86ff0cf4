#!/bin/sh
# rustdoc with all its lints, but without writing 300 MB of pages. `--check` is unstable. Only rustdoc gets the variable,
# because cargo would build all macros again.
RUSTC_BOOTSTRAP=1 exec rustdoc -Zunstable-options --check "$@"
