"""Checks that dependencies point down, between crates and inside large ones, and that the maps name what exists."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import modules

# The groups directly below each group, as ARCHITECTURE.md draws them.
BELOW: dict[str, list[str]] = {
    "base": [],
    "model": ["base"],
    "cluster": ["model"],
    "control": ["cluster"],
    "worker": ["cluster"],
    "addons": ["worker"],
    "operations": ["control", "addons"],
    "app": ["operations"],
}

# The client's crate may not reach these groups, also not through other crates.
CLIENT = Path("src/app/verbs")
NODE_GROUPS = ["cluster", "control", "worker"]

# The top modules of these crates may not import each other in a cycle.
LAYERED = ["api", "diagnosis", "kubelet", "mesh"]


@dataclass(frozen=True)
class Crate:
    """Paths are relative to the checkout. Dependencies of tests are left out."""

    path: Path
    dependencies: list[Path]


def read_crates(root: Path) -> list[Crate]:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    crates = []
    for package in json.loads(subprocess.check_output(command, cwd=root))["packages"]:
        path = Path(package["manifest_path"]).parent.relative_to(root)
        if path.is_relative_to("src"):
            ours = [entry for entry in package["dependencies"] if "path" in entry and entry["kind"] != "dev"]
            crates.append(Crate(path, [Path(entry["path"]).relative_to(root) for entry in ours]))
    return crates


def may_use(group: str, other: str) -> bool:
    return group == other or any(may_use(lower, other) for lower in BELOW[group])


def layer_errors(crate: Crate) -> Iterator[str]:
    group = crate.path.parent.name
    if group not in BELOW:
        yield f"{crate.path} is in no known group"
        return

    for dependency in crate.dependencies:
        if not may_use(group, dependency.parent.name):
            yield f"{crate.path} may not use {dependency}"


def client_errors(crates: list[Crate]) -> Iterator[str]:
    dependencies = {crate.path: crate.dependencies for crate in crates}
    seen = {CLIENT}
    routes = [[CLIENT]]
    while routes:
        route = routes.pop(0)
        for dependency in sorted(set(dependencies.get(route[-1], [])) - seen):
            seen.add(dependency)
            if dependency.parent.name in NODE_GROUPS:
                yield f"the client may not use {dependency}: {' > '.join(path.name for path in [*route, dependency])}"
            else:
                routes.append([*route, dependency])


def cycle_errors(root: Path, crate: Crate) -> Iterator[str]:
    if crate.path.name in LAYERED:
        for cycle in modules.cycles(modules.imports(root / crate.path)):
            yield f"{crate.path} has a cycle: {cycle}"


def map_errors(root: Path, crates: list[Crate]) -> Iterator[str]:
    folders = {crate.path.name: root / crate.path for crate in crates}
    architecture = root / "ARCHITECTURE.md"
    for name in folders:
        if f"`{name}`" not in architecture.read_text():
            yield f"ARCHITECTURE.md does not list {name}"

    for page in [architecture, *sorted(root.glob("src/*/README.md"))]:
        for name, rest in re.findall(r"`(\w+)/([\w/]+(?:/|\.rs|\.js|\.txt))`", page.read_text()):
            if name in folders and not (folders[name] / rest).exists():
                yield f"{page.relative_to(root)}: {name}/{rest} does not exist"


def errors(root: Path) -> list[str]:
    crates = read_crates(root)
    found = [error for crate in crates for error in (*layer_errors(crate), *cycle_errors(root, crate))]
    return [*found, *client_errors(crates), *map_errors(root, crates)]


if __name__ == "__main__":
    sys.exit("\n".join(errors(Path(__file__).resolve().parents[2])) or None)
