"""Measures everyday tasks on one board with the full cluster's objects, beside Kubernetes. As root.

The boards run one after the other, with the same share of a core for their programs. Clients and pods are outside that
share. Kubernetes has Traefik and CoreDNS.
"""

import argparse
import random
import statistics
import sys
from collections import defaultdict
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/rig"))

import tasks

import cgroups
import full_objects
import images
from cold_starts import cold_start, cut_power, install
from contenders import Contender, Coracle, Upstream
from lab import Lab
from runner import run_in_lab

Results = dict[str, list[float]]


def measure(board: Contender, percent: int, rounds: int) -> Results:
    seconds: Results = defaultdict(list)

    def record(task: str, result: float) -> None:
        seconds[task].append(result)
        print(f"{board.label}, {task}: {result:.3f} s")

    board.limit_cpu(0)
    install(board)
    api = board.api(tasks.SLOW_SECONDS)
    rng = random.Random(0)
    specs = full_objects.definition_specs(rng)
    full_objects.create_namespaces(api)
    full_objects.store_data(api, rng)
    tasks.expose(board)

    board.limit_cpu(percent)
    record("installing the definitions", tasks.install_definitions(api, specs))
    for _ in range(rounds):
        for name, task in tasks.repeated(board, api).items():
            record(name, task())

    cut_power(board)
    for restarts in range(1, rounds + 1):
        record("cold start", cold_start(board, "fast", restarts))
    return seconds


def compare(arguments: argparse.Namespace, lab: Lab) -> bool:
    with cgroups.prioritized_process(f"{lab.name}-clients"), ExitStack() as cleanup:
        binaries = enumerate(arguments.binaries, start=1)
        boards: list[Contender] = [Coracle(lab, number, cleanup, binary) for number, binary in binaries]
        for board in boards:
            board.options = "--ingress"
        if arguments.kubernetes:
            boards.append(Upstream(lab, len(boards) + 1, cleanup))
            boards[-1].programs |= {name: images.find_program(name) for name in ("traefik", "coredns")}
        results = {board: measure(board, arguments.cpu, arguments.rounds) for board in boards}

    for task, first in results[boards[0]].items():
        print(task)
        for board, seconds in results.items():
            median = statistics.median(seconds[task])
            extent = f"{min(seconds[task]):.3f} to {max(seconds[task]):.3f}"
            ratio = median / statistics.median(first)
            print(f"  {board.label}: {median:.3f} ({extent}) s, {ratio:.2f} times the first")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="full_cluster", description=__doc__)
    parser.add_argument("binaries", type=Path, nargs="+", help="Coracle, and other builds to compare it with")
    parser.add_argument("--cpu", type=int, default=50, metavar="PERCENT", help="of one core (default: 50)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--kubernetes", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--logs", type=Path, help="the directory for the boards' logs")
    arguments = parser.parse_args()
    return run_in_lab("full-cluster", arguments.binaries[0], arguments.logs, partial(compare, arguments))


if __name__ == "__main__":
    sys.exit(main())
