"""Measures the time from a cold start until 20 pods serve again through their Services, beside Kubernetes. As root.

Each cluster is one of the rig's boards, with its programs on its card. The boards take turns, and each turn ends with
a power cut. The time counts from the mounted card.
"""

import argparse
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/rig"))

from cold_starts import cold_start, cut_power, install
from contenders import CARDS, Contender, Coracle, Upstream, spread
from lab import Lab
from runner import run_in_lab


def compare(arguments: argparse.Namespace, lab: Lab) -> bool:
    with ExitStack() as cleanup:
        binaries = enumerate(arguments.binaries, start=1)
        boards: list[Contender] = [Coracle(lab, number, cleanup, binary) for number, binary in binaries]
        if arguments.kubernetes:
            boards.append(Upstream(lab, len(boards) + 1, cleanup))
        for board in boards:
            install(board)
            cut_power(board)

        restarts = 0
        for card in arguments.cards:
            seconds: dict[Contender, list[float]] = {board: [] for board in boards}
            for _ in range(arguments.rounds):
                restarts += 1
                for board in boards:
                    seconds[board].append(cold_start(board, card, restarts))

            for board in boards:
                ratios = [own / first for own, first in zip(seconds[board], seconds[boards[0]], strict=True)]
                print(f"{card} card, {board.label}: {spread(seconds[board])} s, {spread(ratios)} times the first")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="cold_start", description=__doc__)
    parser.add_argument("binaries", type=Path, nargs="+", help="Coracle, and other builds to compare it with")
    parser.add_argument("--cards", choices=CARDS, nargs="+", default=["fast", "ordinary"])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--kubernetes", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--logs", type=Path, help="the directory for the boards' logs")
    arguments = parser.parse_args()
    return run_in_lab("cold-start", arguments.binaries[0], arguments.logs, partial(compare, arguments))


if __name__ == "__main__":
    sys.exit(main())
