# shellcheck shell=bash
# Summarises the rounds of a bench.

# spread FORMAT: reads one number a line, and prints "median (lowest to highest)".
spread() {
  sort -g | awk -v format="$1 ($1 to $1)" '{values[NR] = $1} END {if (NR) printf format, values[int((NR + 1) / 2)], values[1], values[NR]}'
}

# ratios FILE FILE: divides each line of the first by that of the second, unless that is zero.
ratios() { paste "$1" "$2" | awk '$2 {print $1 / $2}'; }
