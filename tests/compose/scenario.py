"""Reads the scenarios. docs/develop/testing.md describes their format."""

import hashlib
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

from busybox import DEFAULT_TAG
from checks import require

DIRECTORY = Path(__file__).resolve().with_name("scenarios")
DEFAULT_MODEL: dict[str, Any] = {"services": {"a": {}}}
SERVICE_DEFAULTS = {"image": f"busybox:{DEFAULT_TAG}", "init": True, "command": "sleep 1000"}


@dataclass(frozen=True)
class Scenario:
    name: str
    topic: str
    script: str
    model: dict[str, Any]
    files: dict[str, str]

    @property
    def checksum(self) -> str:
        """Shows whether a recorded answer belongs to this version of the scenario."""
        text = json.dumps([self.script, self.model, self.files], sort_keys=True)
        return hashlib.sha256(text.encode()).hexdigest()[:12]

    def write_project(self, directory: Path) -> None:
        for name, text in ({"compose.yaml": yaml.safe_dump(self.model)} | self.files).items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)


def read_yaml(file: Path) -> dict[str, Any]:
    return yaml.safe_load(file.read_text()) or {}


def parse(name: str, topic: str, entry: dict[str, Any]) -> Scenario:
    require("run" in entry and entry.keys() <= {"run", "compose", "files"}, f"{name} has the keys {list(entry)}")
    model = entry.get("compose", DEFAULT_MODEL)
    services = {service: SERVICE_DEFAULTS | keys for service, keys in model["services"].items()}
    return Scenario(name, topic, entry["run"], model | {"services": services}, entry.get("files", {}))


def load_all() -> list[Scenario]:
    scenarios: dict[str, Scenario] = {}
    for file in sorted(DIRECTORY.glob("*.yaml")):
        for name, entry in read_yaml(file).items():
            require(name not in scenarios, f"two scenarios have the name {name}")
            scenarios[name] = parse(name, file.stem, entry)
    return list(scenarios.values())


def select(scenarios: list[Scenario], names: list[str]) -> list[Scenario]:
    """The scenarios with these names or topics; all of them without any."""
    unknown = set(names) - {name for scenario in scenarios for name in (scenario.name, scenario.topic)}
    require(not unknown, f"no scenario or topic has the name {', '.join(sorted(unknown))}")
    return [scenario for scenario in scenarios if not names or scenario.name in names or scenario.topic in names]
