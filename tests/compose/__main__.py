"""Compares `coracle compose` with Docker Compose on a real engine. Needs root; see docs/develop/testing.md."""

import argparse
import sys
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent / "../rig"))

import commands
import runner
from engines import DockerInstallation

DOCKER_COMMANDS = {"record": commands.record_answers, "verify": commands.verify}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/compose", description=__doc__)
    subparsers = parser.add_subparsers(dest="command", required=True)

    options = subparsers.add_parser("check", help=commands.check.__doc__)
    options.add_argument("binary", type=Path, help="coracle")
    for name, command in DOCKER_COMMANDS.items():
        options = subparsers.add_parser(name, help=command.__doc__)
        options.add_argument("binary", type=Path, help="docker-compose")
        options.add_argument("--engine", type=Path, required=True, help="the directory that install_engine.sh prints")

    for options in subparsers.choices.values():
        options.add_argument("--logs", type=Path, help="the directory for logs (default: a new one in /tmp)")
        options.add_argument("names", nargs="*", metavar="NAME", help="a scenario or a topic (default: all)")

    # The argparse of Python 3.11 leaves over the names that follow an option.
    arguments, rest = parser.parse_known_args()
    if unknown := [word for word in rest if word.startswith("-")]:
        parser.error(f"unknown options: {' '.join(unknown)}")
    arguments.names += rest
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if arguments.command == "check":
        test = partial(commands.check, names=arguments.names)
    else:
        installation = DockerInstallation(arguments.binary.resolve(), arguments.engine.resolve())
        test = partial(DOCKER_COMMANDS[arguments.command], names=arguments.names, installation=installation)

    return runner.run_in_lab("compose", arguments.binary, arguments.logs, test)


if __name__ == "__main__":
    sys.exit(main())
