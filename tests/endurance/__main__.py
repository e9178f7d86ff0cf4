"""Endurance tests on boards that are namespaces. Needs root; see docs/develop/testing.md#endurance."""

import argparse
import sys
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent / "../rig"))

import ageing
import clock
import full_cluster
import lab
import plan
import runner
import slow_cards
import spoiling
import storm


def parse_arguments() -> argparse.Namespace:
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("binary", type=Path)
    common.add_argument("--logs", type=Path, help="the directory for logs (default: a new one in /tmp)")

    parser = argparse.ArgumentParser(prog="tests/endurance", description=__doc__)
    scenarios = parser.add_subparsers(dest="scenario", required=True)

    options = scenarios.add_parser("slow-cards", parents=[common], help=slow_cards.__doc__)
    options.add_argument("--megabytes", type=int, default=300, help="of the image, and of each pod's file")

    options = scenarios.add_parser("full-cluster", parents=[common], help=full_cluster.__doc__)
    options.add_argument("--load", choices=full_cluster.LOADS, action="append", help="may be repeated (default: all)")
    options.add_argument("--seconds", type=int, default=15, help="of each load (default: 15)")
    options.add_argument("--fill", type=int, default=100, metavar="PERCENT", help="of the objects (default: 100)")

    options = scenarios.add_parser("census", parents=[common], help=ageing.__doc__)
    options.add_argument("--form", choices=ageing.FORMS, default="full")

    options = scenarios.add_parser("spoil", parents=[common], help=spoiling.__doc__)
    options.add_argument("--seed", type=int, default=1, help="of the first case; the others count up from it")
    options.add_argument("--cases", type=int, default=200, help="default: 200")
    options.add_argument("--batch", type=int, default=spoiling.BATCH_CASES_MAX, help="the cases in one cluster")

    options = scenarios.add_parser("storm", parents=[common], help=storm.__doc__)
    options.add_argument("--seed", type=int, default=1)
    options.add_argument("--rounds", type=int, help="default: 10, or one for each plan")
    options.add_argument(
        "--plan", type=plan.parse, action="append", default=[], help="FAULT:TARGET:SECONDS,…; may be repeated"
    )
    options.add_argument("--fast-cards", action="store_true", help="for a machine whose cgroups cannot limit I/O")
    options.add_argument("--full", action="store_true", help="with the objects and the CPU share of full-cluster")
    clocks = options.add_mutually_exclusive_group()
    clocks.add_argument("--clocks", type=clock.parse_offsets, default=[], help="such as --clocks=-2h,+3m,+40d,-8y")
    clocks.add_argument("--same-clocks", action="store_true", help="for a machine other than x86_64")

    return parser.parse_args()


def run(entered: lab.Lab, arguments: argparse.Namespace) -> bool:
    if arguments.scenario == "slow-cards":
        return slow_cards.run(entered, arguments.megabytes)
    if arguments.scenario == "full-cluster":
        return full_cluster.run(entered, arguments.load or list(full_cluster.LOADS), arguments.seconds, arguments.fill)
    if arguments.scenario == "census":
        return ageing.run(entered, ageing.FORMS[arguments.form])
    if arguments.scenario == "spoil":
        return spoiling.run(entered, range(arguments.seed, arguments.seed + arguments.cases), arguments.batch)

    options = storm.Options(
        seed=arguments.seed,
        rounds=arguments.rounds or len(arguments.plan) or 10,
        plans=arguments.plan,
        clocks=arguments.clocks,
        fast_cards=arguments.fast_cards,
        same_clocks=arguments.same_clocks,
        full=arguments.full,
    )
    return storm.run(entered, options)


def main() -> int:
    arguments = parse_arguments()
    return runner.run_in_lab(arguments.scenario, arguments.binary, arguments.logs, partial(run, arguments=arguments))


if __name__ == "__main__":
    sys.exit(main())
