#!/bin/sh
# Runs a test program as root. sudo would replace the path, and with it the user's kubectl and Rust.
# Chromium must not leave root's directories in the user's home.
exec sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ${TMPDIR:+"TMPDIR=$TMPDIR"} \
  XDG_CONFIG_HOME=/root/.config XDG_CACHE_HOME=/root/.cache "$@"
