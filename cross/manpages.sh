#!/usr/bin/env bash
# Writes a man page for each verb, and the completions for bash, zsh and fish, from the program's own help:
#
#   cross/manpages.sh DIRECTORY COMMAND…      → DIRECTORY/man/*.1.gz, DIRECTORY/completions/coracle.{bash,zsh,fish}
#
# COMMAND runs the program: `dist/coracle-x86_64`, or `qemu-aarch64-static dist/coracle-aarch64`.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: cross/manpages.sh DIRECTORY COMMAND…" >&2; exit 2; }
out=$1 program=("${@:2}") here=$(dirname "$0")
# The help shows the values of variables such as CORACLE_SECRETS_KEY, which must not end up in a package.
coracle() { env -i PATH="$PATH" "${program[@]}" "$@" < /dev/null; }
version=$(coracle --version)
date=$(date -u -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}" +%F)

# pages [VERB…]: writes the page of this verb, and those of the verbs below it.
pages() {
  local command="coracle${*:+ $*}" help verb
  # The usage line starts with the name of the program's file.
  help=$(coracle "$@" --help | sed -E 's/^Usage: [^ ]+/Usage: coracle/')
  awk -v command="$command" -v version="${version#* }" -v date="$date" -f "$here/manpage.awk" <<< "$help" |
    gzip -9n > "$out/man/${command// /-}.1.gz"
  sed -n '/^[A-Za-z ]*[Cc]ommands:$/,/^$/s/^  \([a-z][a-z0-9-]*\).*/\1/p' <<< "$help" | while read -r verb; do
    [ "$verb" = help ] || pages "$@" "$verb"
  done
}

mkdir -p "$out/man" "$out/completions"
pages
for shell in bash zsh fish; do
  coracle completion $shell > "$out/completions/coracle.$shell"
done
