#!/usr/bin/env python3
"""Keeps the functions that nodes run together, so that fewer pages of the program are in memory.

    order.py list GROUP...       prints functions.txt, from files of symbols; the most used group comes first
    order.py script ARGUMENT...  prints a linker script for the objects among a linker's arguments
"""

import re
import sys
import textwrap
import zlib
from pathlib import Path

FUNCTIONS = Path(__file__).with_name("functions.txt")
# What differs between builds of a symbol: crates' hashes, the offsets that follow from their lengths, and LLVM's suffix.
# https://doc.rust-lang.org/rustc/symbol-mangling/v0.html
VARIABLE = re.compile(rb"Cs[0-9A-Za-z]{1,11}_|B[0-9A-Za-z]{0,3}_|\..*")
SECTION = re.compile(rb"\.text\.(?:unlikely\.)?(_R[\w.]+)")


def key(symbol: bytes) -> str:
    """A checksum, because the names themselves would take megabytes."""
    return f"{zlib.crc32(VARIABLE.sub(b'', symbol)):08x}"


def print_list(groups: list[Path]) -> None:
    known: set[str] = set()
    for group in groups:
        keys = set(map(key, group.read_bytes().split())) - known
        known |= keys
        print(f"[{group.name}]", textwrap.fill(" ".join(sorted(keys)), 160), sep="\n")


def print_script(objects: list[Path]) -> None:
    sections: dict[str, set[str]] = {}
    for path in objects:
        for found in SECTION.finditer(path.read_bytes()):
            sections.setdefault(key(found[1]), set()).add(found[0].decode())
    print("SECTIONS { .text.hot : {")
    for group in re.split(r"\[\w+\]", FUNCTIONS.read_text()):
        if names := sorted(name for one in group.split() for name in sections.get(one, ())):
            print("*(", *names, ")", sep="\n")
    print("} } INSERT BEFORE .text;")


if __name__ == "__main__":
    paths = [Path(argument) for argument in sys.argv[2:]]
    if sys.argv[1:2] == ["list"]:
        print_list(paths)
    elif sys.argv[1:2] == ["script"]:
        print_script([path for path in paths if path.suffix in (".o", ".rlib") and path.is_file()])
    else:
        sys.exit(__doc__)
