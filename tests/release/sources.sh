# shellcheck shell=bash
# Decides which files of the checkout a build or a step of the release check depends on.
#
# A file counts for everything unless a list here says otherwise, so an omission only repeats work.

MANUAL=(docs 'src/*/README.md' ARCHITECTURE.md CONTRIBUTING.md README.md SECURITY.md)
# These count only for the steps that declare them, or whose code names them.
SEPARATE_TESTS=(
  .ci .github benches fuzz cross/{board,system} tests/{lint,run}.sh tests/reference tests/release/{debian,packages.sh,test.sh}
  tests/{api,applications,cluster,common,compatibility,compose,containerd,costs,endurance,fleet,hil,image,install,layout}
  tests/{links,network,node,rig,runtime,simulation,store}
)
NOT_BUILT=("${MANUAL[@]}" "${SEPARATE_TESTS[@]}" tests/release)

# checksum_without PATH…: covers the names, contents and modes of all other files, whether committed or not.
checksum_without() {
  local file files=()
  git ls-files -z --cached --others --exclude-standard -- . "${@/#/:!}" | LC_ALL=C sort -zu | {
    while IFS= read -rd '' file; do
      [ ! -e "$file" ] || files+=("$file")
      [ ! -x "$file" ] || echo "executable $file"
    done
    printf '%s\0' "${files[@]}" | xargs -0 sha256sum --
  } | sha256sum
}

# last_product_commit OPTION…: `git log` for the newest commit that changed the binary's sources.
last_product_commit() { git log -1 "$@" -- . "${NOT_BUILT[@]/#/:!}"; }

product_build() { TZ=UTC last_product_commit --date=format-local:%Y%m%d%H%M%S --format=%cd; }

# The binary names its commit, so committing a change to its sources stamps it again.
product_checksum() {
  last_product_commit --format=%H
  checksum_without "${NOT_BUILT[@]}"
}

# code_without PATH…: the lines of all other scripts and tests that may name a path, except comments.
code_without() {
  git grep --untracked -hIE -e '(cross|tests|benches|fuzz|\.ci|\.\.)/' --and --not -e '^[[:space:]]*(# |//)' -- \
    benches cross fuzz tests ':!tests/release/'{sources,steps}.sh "${@/#/:!}" || [ $? = 1 ]
}

# is_below PATH DIRECTORY…
is_below() {
  local directory
  for directory in "${@:2}"; do [[ $directory != . && $1/ != "$directory"/* ]] || return 0; done
  return 1
}

# unused_by FUNCTION DECLARED_PATH…: prints the paths that do not count for a step.
unused_by() {
  local path code before=() unused=("${SEPARATE_TESTS[@]}")
  # Each path that turns out to be used may name further ones.
  while [ ${#unused[@]} != ${#before[@]} ]; do
    code=$(declare -f "$1"; code_without "${unused[@]}")
    before=("${unused[@]}") unused=()
    for path in "${before[@]}"; do
      is_below "$path" "${@:2}" || [[ $code = *"$path"* || $code = *"../${path##*/}"* ]] || unused+=("$path")
    done
  done

  for path in "${MANUAL[@]}"; do is_below "$path" "${@:2}" || unused+=("$path"); done
  echo "${unused[*]}"
}
