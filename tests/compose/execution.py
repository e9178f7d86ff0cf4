"""Runs scenarios on a board, and keeps what they print in the logs."""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import lan
from checks import log
from engines import Engine
from network import GATEWAY
from scenario import Scenario

HELPERS = Path(__file__).resolve().with_name("helpers.sh")
SCENARIOS_AT_ONCE = 4
TIMEOUT_SECONDS = 180
# Stands for the directory of the projects, which differs from run to run.
PROJECTS = "/projects"


@dataclass(frozen=True)
class Printed:
    stdout: str
    stderr: str


@dataclass(frozen=True)
class Result:
    scenario: Scenario
    output: list[str]
    errors: list[str]
    config: object  # The model, or the message with which `config` has failed.


def run_script(engine: Engine, project: Path, script: str, log_name: str) -> Printed:
    variables = engine.variables() | {
        "BOARD": engine.address,
        "CLIENT": GATEWAY,
        "LAN": str(lan.namespace(engine.lab)),
        "REGISTRY": lan.REGISTRY_URL,
    }
    command = ["timeout", "--verbose", "--kill-after=10", str(TIMEOUT_SECONDS), "bash", "-c", f'. "$0"\n{script}']

    # A pipe would stay open if the script left a process behind.
    stdout, stderr = (engine.lab.logs / f"{log_name}.{stream}" for stream in ("out", "err"))
    with stdout.open("w") as output, stderr.open("w") as errors:
        subprocess.run(
            [*engine.enter(project), *command, HELPERS],
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
            umask=0o022,
            check=False,
        )
    return Printed(stdout.read_text(errors="replace"), stderr.read_text(errors="replace"))


def read_config(engine: Engine, project: Path) -> object:
    printed = run_script(engine, project, "compose config --format json", f"{project.name}.config")
    try:
        return json.loads(printed.stdout.replace(str(project.parent), PROJECTS))
    except json.JSONDecodeError:
        return printed.stderr.strip()


def run(engine: Engine, scenario: Scenario) -> Result:
    start = time.monotonic()
    project = engine.lab.work / "projects" / scenario.name
    scenario.write_project(project)

    config = read_config(engine, project)
    printed = run_script(engine, project, scenario.script, scenario.name)
    run_script(engine, project, "remove_project", f"{scenario.name}.down")

    log.info("%s took %.1f s", scenario.name, time.monotonic() - start)
    return Result(scenario, printed.stdout.splitlines(), printed.stderr.splitlines(), config)


def run_all(engine: Engine, scenarios: list[Scenario]) -> Iterator[Result]:
    pool = ThreadPoolExecutor(SCENARIOS_AT_ONCE)
    try:
        yield from pool.map(partial(run, engine), scenarios)
    finally:
        # After an interruption, the running scripts end with the board.
        pool.shutdown(wait=False, cancel_futures=True)
