"""The exit codes and JSON fields of Coracle's own verbs, on a fixture's cluster.

A recording has the lines `COMMAND: exit CODE` and `COMMAND: PATH TYPE`.
"""

import json
from collections.abc import Iterator
from functools import partial

import surface
from checks import CheckError, eventually
from fixture import Fixture
from nodes import Node

# Verbs that list or show, with their arguments. Each has `-o json`.
SERVER = {
    **dict.fromkeys(["alerts", "alerts silences", "audit", "certs", "certs ls", "compose ls", "encryption status"], ""),
    **dict.fromkeys(["net", "net state", "node ls", "profile detect", "profile ls", "ps", "release status"], ""),
    **dict.fromkeys(["release values", "snapshot list", "snapshot schedule", "status", "tls", "tls ls"], ""),
    **dict.fromkeys(["token list", "version", "volume ls"], ""),
    "image ls": "--node node1",
    "profile show": "pi-4",
    "release list": "--channel /run/channel",
    "why": "deployment/web",
}
HUB = {
    **dict.fromkeys(["site key status", "site list", "site rollout status", "site token list"], ""),
    "release site list": "--channel /run/channel/served",
    "site show": "shop",
}
FAILING = {"node remove": "absent", "snapshot restore": "/absent", "token revoke": "absent", "volume scrub": "absent"}
SETTLING_SECONDS = 60


def fields(value: object, path: str = "") -> Iterator[str]:
    if value is not None:
        kind = "number" if type(value) in (int, float) else type(value).__name__
        yield f"{path or '.'} {kind}"
    if isinstance(value, dict):
        for key, child in value.items():
            yield from fields(child, f"{path}.{key}")
    elif isinstance(value, list):
        for item in value:
            yield from fields(item, f"{path}[]")


def exit_code(node: Node, command: str) -> str:
    return node.run(f"sh -c '{node.binary} {command} > /dev/null 2>&1; echo $?'").strip()


def observe(node: Node, command: str, has_json: bool) -> set[str]:
    facts = [f"exit {exit_code(node, command)}"]
    if has_json:
        output = node.coracle(f"{command} -o json", check=False)
        try:
            facts += fields(json.loads(output))
        except json.JSONDecodeError as error:
            raise CheckError(f"`{command} -o json` prints {output[:200]!r}") from error
    return {f"{command}: {fact}" for fact in facts}


def commands(fixture: Fixture) -> dict[str, str]:
    """The command of each verb that makes sense on this fixture."""
    all_verbs = HUB if fixture.is_hub else SERVER | FAILING
    verbs = [verb for verb in all_verbs if fixture.has_verb("release") or not verb.startswith("release")]
    return {verb: f"{verb} {all_verbs[verb]}".strip() for verb in verbs}


def record(node: Node, fixture: Fixture) -> None:
    released = surface.read(fixture.surface_file)
    lines: set[str] = set()
    for verb, command in commands(fixture).items():
        if (words := released.get(f"coracle {verb}")) is not None:
            lines |= observe(node, command, "--output=" in words and verb not in FAILING)
    # The fixtures have real faults, which the first releases did not find.
    lines.discard("status: exit 0")
    fixture.outputs_file.write_text("".join(f"{line}\n" for line in sorted(lines)))


def check(node: Node, fixture: Fixture) -> None:
    recorded = fixture.outputs_file.read_text().splitlines()

    def is_kept(verb: str, command: str) -> None:
        wanted = {line for line in recorded if line.startswith(f"{command}: ")}
        missing = wanted - observe(node, command, verb not in FAILING)
        if missing:
            said = node.coracle(command, check=False)
            raise CheckError(f"gone from the output: {'; '.join(sorted(missing))}; it says: {said[:1500]}")

    for verb, command in commands(fixture).items():
        eventually(partial(is_kept, verb, command), SETTLING_SECONDS)
