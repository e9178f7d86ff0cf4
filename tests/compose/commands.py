"""The suite's commands. Each runs in a new lab, and returns whether it has passed."""

import re
from contextlib import ExitStack

import execution
import record
import scenario
import verdict
from checks import require
from engines import Coracle, Docker, DockerInstallation
from execution import Result
from lab import Lab
from record import Answer, Record
from scenario import Scenario


def describe(versions: dict[str, str]) -> str:
    return f"Docker {versions['engine']} with Compose {versions['compose']}"


def flaw(result: Result) -> str | None:
    """Says why Docker's answer proves nothing. A broken scenario would otherwise agree by failing on both sides."""
    if not isinstance(result.config, dict):
        return f"config has failed: {result.config}"
    if not result.output or not re.fullmatch(r"\w+ ok", result.output[0]):
        return "the first step must be a `q` that works"
    return next((line for line in result.output if line.startswith(("timed out", "out of range"))), None)


def load_record_for(scenarios: list[Scenario]) -> Record:
    recorded = record.load()
    missing = [each.name for each in scenarios if recorded.lacks(each)]
    require(not missing, f"these scenarios are new or have changed, so record them: {' '.join(missing)}")
    print(f"the record is from {describe(recorded.versions)}")
    return recorded


def record_answers(lab: Lab, names: list[str], installation: DockerInstallation) -> bool:
    """Asks a Docker engine, and writes its answers into answers/."""
    everything = scenario.load_all()
    scenarios = scenario.select(everything, names)
    earlier = record.load()

    with ExitStack() as cleanup:
        docker = Docker(lab, cleanup, installation)
        docker.start()
        versions = docker.versions()
        require(not names or versions == earlier.versions, "the record is from other versions, so record all scenarios")
        results = list(execution.run_all(docker, scenarios))

    kept = [each for each in everything if each not in scenarios and not earlier.lacks(each)]
    answers = {each.name: earlier.answers[each.name] for each in kept}
    for result in results:
        if reason := flaw(result):
            print(f"{result.scenario.name} is not recorded: {reason}")
        else:
            answers[result.scenario.name] = Answer(result.scenario.checksum, result.output, result.config)

    record.save(Record(versions, answers))
    print(f"recorded {len(answers) - len(kept)} of {len(scenarios)} from {describe(versions)}")
    return len(answers) == len(kept) + len(scenarios)


def verify(lab: Lab, names: list[str], installation: DockerInstallation) -> bool:
    """Asks a Docker engine again, and compares with the record."""
    scenarios = scenario.select(scenario.load_all(), names)
    recorded = load_record_for(scenarios)

    with ExitStack() as cleanup:
        docker = Docker(lab, cleanup, installation)
        docker.start()
        print(f"asking {describe(docker.versions())}")
        return verdict.judge(execution.run_all(docker, scenarios), recorded, known={})


def check(lab: Lab, names: list[str]) -> bool:
    """Asks a Coracle node, and compares with the record. Needs no Docker."""
    everything = scenario.load_all()
    scenarios = scenario.select(everything, names)
    recorded = load_record_for(scenarios)
    known = verdict.load_known_differences(everything)

    with ExitStack() as cleanup:
        coracle = Coracle(lab, cleanup)
        coracle.start()
        return verdict.judge(execution.run_all(coracle, scenarios), recorded, known)
