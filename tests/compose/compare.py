#!/usr/bin/env python3
"""Compares `coracle compose config` with Docker Compose, which needs no engine for that.

Each file is loaded in its own directory, with only HOME and PWD set. The programs agree if they print the same JSON,
or if both refuse the file.
"""

import argparse
import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_SECONDS = 60


@dataclass
class Refusal:
    message: str


def load(command: list[str], file: Path) -> object:
    """Returns the model, or a Refusal. A crash is an error."""
    result = subprocess.run(
        [*command, "-f", file.name, "config", "--format", "json"],
        cwd=file.parent,
        env={"HOME": str(Path.home()), "PWD": str(file.parent)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    if result.returncode == 1:
        return Refusal(result.stderr.strip().rpartition("\n")[2])

    result.check_returncode()
    return json.loads(result.stdout)


def differences(ours: object, theirs: object, path: str = "") -> Iterator[str]:
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in sorted(ours.keys() | theirs.keys()):
            yield from differences(ours.get(key, "(missing)"), theirs.get(key, "(missing)"), f"{path}.{key}")
    # As text, because in Python 1 equals True.
    elif json.dumps(ours, sort_keys=True) != json.dumps(theirs, sort_keys=True):
        yield f"{path}: Coracle has {ours!r}, Compose {theirs!r}"


def disagreements(ours: object, theirs: object) -> list[str]:
    match ours, theirs:
        case Refusal(), Refusal():
            return []
        case Refusal(message), _:
            return [f"only Coracle refuses it: {message}"]
        case _, Refusal(message):
            return [f"only Compose refuses it: {message}"]
    return list(differences(ours, theirs))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("coracle", type=Path, help="path of the coracle binary")
    parser.add_argument("compose", type=Path, help="path of the docker-compose binary")
    parser.add_argument("files", type=Path, nargs="+", help="Compose files")
    arguments = parser.parse_args()

    counts: Counter[str] = Counter()
    for file in arguments.files:
        ours = load([str(arguments.coracle.absolute()), "compose"], file.absolute())
        theirs = load([str(arguments.compose.absolute())], file.absolute())
        if found := disagreements(ours, theirs):
            print(file, *found, sep="\n  ")
            counts["different"] += 1
        else:
            counts["refused" if isinstance(ours, Refusal) else "equal"] += 1

    print(f"{counts['equal']} equal, {counts['refused']} refused by both, {counts['different']} different")
    return 1 if counts["different"] else 0


if __name__ == "__main__":
    sys.exit(main())
