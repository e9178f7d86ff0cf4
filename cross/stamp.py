#!/usr/bin/env python3
"""Writes the checkout's commit into a linked binary: cross/stamp.py BINARY

The version gets the time of the newest commit, or CORACLE_BUILD, by which upgrades tell builds of one version apart.
src/operations/upgrade/stamp.rs reads the result.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parent.parent
STAMP_BYTES = 160
STAMP = re.compile(rb"(\ncoracle binary v[0-9][0-9A-Za-z.-]*\+)[0-9A-Za-z.-]*\n[0-9a-f]*\n[a-z]*\n\0+")


def git(*arguments: str) -> str:
    # The tests run as root in a user's checkout.
    command = ["git", "--git-dir=.git", "--no-optional-locks", *arguments]
    return subprocess.check_output(command, cwd=CHECKOUT, env={**os.environ, "TZ": "UTC"}, text=True).strip()


def describe_sources() -> bytes:
    build = os.environ.get("CORACLE_BUILD", "")
    if not (CHECKOUT / ".git").exists():
        return f"{build}\n\n\n".encode()

    build = build or git("log", "-1", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd")
    state = "dirty" if git("status", "--porcelain", "--untracked-files=no") else "clean"
    return f"{build}\n{git('rev-parse', 'HEAD')}\n{state}\n".encode()


def stamp(binary: Path) -> None:
    with binary.open("r+b") as file:
        places = [place for place in STAMP.finditer(file.read()) if len(place[0]) >= STAMP_BYTES]
        if len(places) != 1:
            sys.exit(f"{binary} has {len(places)} places for a stamp, and must have one")

        lines = (places[0][1] + describe_sources()).ljust(STAMP_BYTES, b"\0")
        if not STAMP.fullmatch(lines):
            sys.exit("CORACLE_BUILD is too long, or has more than letters, digits, dots and hyphens")
        file.seek(places[0].start())
        file.write(lines)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    stamp(Path(sys.argv[1]))
