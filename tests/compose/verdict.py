"""Compares results with the record and with the list of known differences, and prints the outcome."""

from collections.abc import Iterable
from itertools import zip_longest
from pathlib import Path

from checks import require
from compare import differences
from execution import Result
from record import Answer, Record
from scenario import Scenario, read_yaml

KNOWN_DIFFERENCES = Path(__file__).resolve().with_name("known_differences.yaml")
CONFIG_SUFFIX = ".config"
PRINTED_ERRORS_MAX = 8
COLUMN_WIDTH = 40


def load_known_differences(scenarios: list[Scenario]) -> dict[str, str]:
    known = read_yaml(KNOWN_DIFFERENCES)
    names = {scenario.name for scenario in scenarios}
    for name, reason in known.items():
        require(
            name.removesuffix(CONFIG_SUFFIX) in names, f"{KNOWN_DIFFERENCES.name} lists {name}, which is no scenario"
        )
        require(isinstance(reason, str) and reason.strip(), f"{KNOWN_DIFFERENCES.name} gives no reason for {name}")
    return known


def output_difference(result: Result, answer: Answer) -> list[str]:
    """Both outputs side by side, and the last errors. Empty if the outputs are equal."""
    if result.output == answer.output:
        return []

    lines = [f"  {'recorded from Docker':{COLUMN_WIDTH}} | this run"]
    for recorded, printed in zip_longest(answer.output, result.output, fillvalue="(nothing)"):
        lines.append(f"{' ' if recorded == printed else '!'} {recorded:{COLUMN_WIDTH}} | {printed}")
    errors = [line for line in result.errors if line.strip()]
    return lines + [f"  stderr: {line}" for line in errors[-PRINTED_ERRORS_MAX:]]


def report(name: str, difference: list[str], known: dict[str, str]) -> bool:
    """Returns whether the list of known differences is right about this name."""
    if difference:
        heading = f"{name} differs, as listed: {known[name]}" if name in known else f"{name} DIFFERS"
        print(heading, *difference, sep="\n  ")
    elif name in known:
        print(f"{name} AGREES now; remove it from {KNOWN_DIFFERENCES.name}")
    return bool(difference) == (name in known)


def judge(results: Iterable[Result], record: Record, known: dict[str, str]) -> bool:
    total = equal_outputs = equal_configs = 0
    unexpected = []
    for result in results:
        name = result.scenario.name
        output = output_difference(result, record.answers[name])
        config = list(differences(result.config, record.answers[name].config))

        total += 1
        equal_outputs += not output
        equal_configs += not config
        for key, difference in ((name, output), (name + CONFIG_SUFFIX, config)):
            if not report(key, difference, known):
                unexpected.append(key)

    print(f"scenarios: {equal_outputs} of {total} agree")
    print(f"config: {equal_configs} of {total} agree")
    if unexpected:
        print("unexpected:", *unexpected)
    return not unexpected
