"""Endurance tests of a coracle binary, on boards that are namespaces. Needs root; see docs/develop/testing.md#endurance."""

import argparse
import io
import logging
import signal
import sys
import tempfile
import time
from pathlib import Path

import ageing
import clock
import lab
import plan
import slow_cards
import storm
from checks import FAILURES, log

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def parse_arguments() -> argparse.Namespace:
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("binary", type=Path)
    common.add_argument("--logs", type=Path, help="the directory for logs (default: a new one in /tmp)")

    parser = argparse.ArgumentParser(prog="tests/endurance", description=__doc__)
    scenarios = parser.add_subparsers(dest="scenario", required=True)

    options = scenarios.add_parser("slow-cards", parents=[common], help=slow_cards.__doc__)
    options.add_argument("--megabytes", type=int, default=300, help="of the image, and of each pod's file")

    options = scenarios.add_parser("census", parents=[common], help=ageing.__doc__)
    options.add_argument("--form", choices=ageing.FORMS, default="full")

    options = scenarios.add_parser("storm", parents=[common], help=storm.__doc__)
    options.add_argument("--seed", type=int, default=1)
    options.add_argument("--rounds", type=int, help="default: 10, or one for each plan")
    options.add_argument(
        "--plan", type=plan.parse, action="append", default=[], help="FAULT:TARGET:SECONDS,…; may be repeated"
    )
    options.add_argument("--fast-cards", action="store_true", help="for a machine without cgroup v1")
    clocks = options.add_mutually_exclusive_group()
    clocks.add_argument("--clocks", type=clock.parse_offsets, default=[], help="such as --clocks=-2h,+3m,+40d,-8y")
    clocks.add_argument("--same-clocks", action="store_true", help="for a machine other than x86_64")

    return parser.parse_args()


def run(entered: lab.Lab, arguments: argparse.Namespace) -> bool:
    if arguments.scenario == "slow-cards":
        return slow_cards.run(entered, arguments.megabytes)
    if arguments.scenario == "census":
        return ageing.run(entered, ageing.FORMS[arguments.form])

    options = storm.Options(
        seed=arguments.seed,
        rounds=arguments.rounds or len(arguments.plan) or 10,
        plans=arguments.plan,
        clocks=arguments.clocks,
        fast_cards=arguments.fast_cards,
        same_clocks=arguments.same_clocks,
    )
    return storm.run(entered, options)


def interrupt(*_: object) -> None:
    """Ends the test, and lets no further signal disturb the clean-up."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit("interrupted")


def main() -> int:
    arguments = parse_arguments()
    for number in STOP_SIGNALS:
        signal.signal(number, interrupt)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)

    logs = Path(arguments.logs or tempfile.mkdtemp(prefix=f"coracle-{arguments.scenario}-")).resolve()
    logs.mkdir(parents=True, exist_ok=True)
    logging.basicConfig(filename=logs / "test.log", level=logging.INFO, format="%(asctime)s %(message)s")
    print(f"{arguments.scenario}: the logs are in {logs}")

    start = time.monotonic()
    try:
        with lab.enter(arguments.binary, logs) as entered:
            passed = run(entered, arguments)
    except FAILURES as error:
        log.exception("the test has ended early")
        print(error)
        passed = False

    print(f"{arguments.scenario}: {'passed' if passed else 'FAILED'} after {time.monotonic() - start:.0f} s")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
