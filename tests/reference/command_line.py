"""Reads commands and flags from the binary's `--help`."""

import re
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from pages import GenerationError, Row, Table

# This set is frozen, and kubectl's manual describes it.
KUBECTL_VERBS = re.compile(
    "annotate|api-resources|api-versions|apply|attach|auth|autoscale|certificate|cluster-info|completion|cordon|cp|"
    "create|debug|delete|describe|diff|drain|edit|events|exec|explain|expose|get|kustomize|label|logs|patch|"
    "port-forward|replace|rollout|run|scale|set|taint|top|uncordon|version|wait"
)
# An entry of the help, with the deeper lines that continue it.
ENTRY = re.compile(r"^ {2,6}(\S+(?: \S+)*)(.*(?:\n+ {7,}.*)*)", re.MULTILINE)
DEFAULT = re.compile(r" ?\[default: ((?:[^][]|\[[^]]*])*)]")
VARIABLE = re.compile(r"\[env: (\w+)=?]")


@dataclass
class Flag:
    name: str
    syntax: str
    text: str


@dataclass
class Help:
    verbs: dict[str, str]
    arguments: list[str]
    flags: list[Flag]


@cache
def read_help(binary: Path, *verbs: str) -> Help:
    # The help shows the values of environment variables, so it gets none.
    command = [str(binary), *verbs, "--help"]
    result = subprocess.run(command, env={}, input="", capture_output=True, encoding="utf-8", check=False)
    if result.returncode != 0 or "Usage:" not in result.stdout:
        raise GenerationError(f"`{' '.join(command)}` printed no help (exit code {result.returncode}) {result.stderr}")

    parsed = Help(verbs={}, arguments=[], flags=[])
    for section in re.split(r"\n(?=\S)", result.stdout):
        for head, lines in ENTRY.findall(section):
            syntax = re.sub("[<>]", "", head)
            text = " ".join(lines.split())
            flag = re.match(r"(?:-\w, )?(--?\w[\w-]*)", head)
            if re.match(r".*[Cc]ommands:\n", section):
                parsed.verbs[head] = text
            elif section.startswith("Arguments:"):
                parsed.arguments.append(syntax)
            elif flag and flag[1] != "--help":
                parsed.flags.append(Flag(flag[1], syntax, text))
    return parsed


def subcommands(binary: Path, verbs: list[str], summary: str) -> list[str]:
    """Fails if the command, or one below it, has no help text."""
    if not summary:
        raise GenerationError(f"`coracle {' '.join(verbs)}` has no help text")

    below = read_help(binary, *verbs).verbs
    return [f"{verb} {'|'.join(subcommands(binary, [*verbs, verb], text))}".strip() for verb, text in below.items()]


def commands(binary: Path) -> list[Table]:
    own = Table("commands", ["Command", "What it does", "Subcommands"], [])
    kubectl = Table("kubectl", ["Command"], [])
    for verb, summary in sorted(read_help(binary).verbs.items()):
        if KUBECTL_VERBS.fullmatch(verb):
            syntax = f"{verb} {'|'.join(read_help(binary, verb).verbs)}".strip()
            kubectl.rows.append(Row(verb, [f"`{syntax}`"]))
        else:
            syntax = " ".join([verb, *read_help(binary, verb).arguments])
            below = ", ".join(f"`{name}`" for name in subcommands(binary, [verb], summary))
            own.rows.append(Row(verb, [f"`{syntax}`", summary, below]))
    return [own, kubectl]


def node_flags(binary: Path) -> Table:
    rows = []
    for flag in read_help(binary, "up").flags:
        defaults = DEFAULT.findall(flag.text) + [f"`${name}`" for name in VARIABLE.findall(flag.text)]
        meaning = VARIABLE.sub("", DEFAULT.sub("", flag.text)).strip()
        if not meaning:
            raise GenerationError(f"`coracle up {flag.name}` has no help text")
        rows.append(Row(flag.name, [f"`{flag.syntax}`", ", ".join(defaults), meaning]))
    return Table("flags", ["Flag", "Default", "Meaning"], rows)
