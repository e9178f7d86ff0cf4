#!/usr/bin/env bash
# Lints every shell and Python file of the checkout, also new ones, and checks the manual's links and the crates' layers:
#
#   tests/lint.sh [shell|python|links|layout]…     default: all
#
# `./dev lint` installs the linters first.
set -euo pipefail
cd "$(dirname "$0")/.."
python=${CORACLE_TOOLS:-target/tools}/linters/bin/python

# Tests that use libraries which only their own environment has. All other Python has its types checked.
UNTYPED='^tests/(api/python/|cluster/clients/|applications/rows\.py$)'
SHELL_SHEBANG='^#!.*[/ ]((ba|da|a)?sh|openrc-run)( |$)'
PYTHON_SHEBANG='^#!.*[/ ]python'

scripts=() embedded=() programs=() typed=()
files=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard)
while IFS= read -r file; do
  [[ -f $file && -s $file ]] || continue
  LC_ALL=C read -r -n 100 first < "$file" || [ -r "$file" ]

  if [[ $file = src/*.sh ]]; then
    embedded+=("$file")
  elif [[ $file = *.sh || $file = *.bash || $first =~ $SHELL_SHEBANG ]]; then
    scripts+=("$file")
  elif [[ $file = *.py || $first =~ $PYTHON_SHEBANG ]]; then
    programs+=("$file")
    [[ $file =~ $UNTYPED ]] || typed+=("$file")
  fi
done <<< "$files"

failed=()
lint() { "${@:2}" || failed+=("$1"); }

lint_shell() {
  lint shellcheck shellcheck --external-sources "${scripts[@]}"
  # The binary passes these to the `sh` of an image.
  lint shellcheck shellcheck --shell sh "${embedded[@]}"
  echo "shell: $((${#scripts[@]} + ${#embedded[@]})) files"
}

lint_python() {
  lint "ruff check" "$python" -m ruff check --no-cache "${programs[@]}"
  lint "ruff format" "$python" -m ruff format --no-cache --check "${programs[@]}"

  # Each directory is a program of its own, so the names of modules repeat.
  local directory file modules
  while IFS= read -r directory; do
    modules=()
    for file in "${typed[@]}"; do [ "$(dirname "$file")" != "$directory" ] || modules+=("$file"); done
    MYPYPATH=tests/rig lint "mypy in $directory" \
      "$python" -m mypy --strict --scripts-are-modules --cache-dir target/mypy "${modules[@]}"
  done < <(dirname "${typed[@]}" | sort -u)
}

lint_links() {
  lint "the test of links" python3 -B tests/links/test_links.py
  lint links python3 -B tests/links/links.py
}

lint_layout() {
  lint "the test of the layout" python3 -B tests/layout/test_layout.py
  lint layout python3 -B tests/layout/layout.py
}

[ $# -gt 0 ] || set -- shell python links layout
for kind; do
  case $kind in
    shell) lint_shell ;;
    python) lint_python ;;
    links) lint_links ;;
    layout) lint_layout ;;
    *) echo "usage: tests/lint.sh [shell|python|links|layout]…" >&2; exit 2 ;;
  esac
done

[ ${#failed[@]} = 0 ] || { printf 'FAILED: %s\n' "${failed[@]}"; exit 1; }
