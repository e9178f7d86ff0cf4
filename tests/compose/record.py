"""Docker's recorded answers: a file with the outputs, and one with a line of `config` for each scenario."""

import json
from dataclasses import dataclass
from pathlib import Path

from scenario import Scenario

DIRECTORY = Path(__file__).resolve().with_name("answers")
OUTPUTS = DIRECTORY / "outputs.json"
CONFIGS = DIRECTORY / "configs.jsonl"


@dataclass(frozen=True)
class Answer:
    checksum: str  # Of the scenario.
    output: list[str]
    config: object


@dataclass(frozen=True)
class Record:
    versions: dict[str, str]
    answers: dict[str, Answer]

    def lacks(self, scenario: Scenario) -> bool:
        return scenario.name not in self.answers or self.answers[scenario.name].checksum != scenario.checksum


def load() -> Record:
    if not OUTPUTS.exists():
        return Record({}, {})

    outputs = json.loads(OUTPUTS.read_text())
    configs = {entry["scenario"]: entry["config"] for entry in map(json.loads, CONFIGS.read_text().splitlines())}
    answers = {
        name: Answer(entry["checksum"], entry["output"], configs[name]) for name, entry in outputs["scenarios"].items()
    }
    return Record(outputs["versions"], answers)


def save(record: Record) -> None:
    answers = sorted(record.answers.items())
    outputs = {name: {"checksum": answer.checksum, "output": answer.output} for name, answer in answers}
    configs = [json.dumps({"scenario": name, "config": answer.config}) for name, answer in answers]

    OUTPUTS.write_text(json.dumps({"versions": record.versions, "scenarios": outputs}, indent=2) + "\n")
    CONFIGS.write_text("".join(f"{line}\n" for line in configs))
