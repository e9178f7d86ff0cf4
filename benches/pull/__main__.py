"""Measures the time from the creation of a pod with a large image until it is ready, beside Kubernetes with containerd.

Each turn has a newly installed board, which pulls over TLS from a registry in this process. Needs root, and the
programs of Kubernetes and containerd in the PATH. On a slow card alone:

    python3 -B benches/pull CORACLE --cards ordinary
"""

import argparse
import itertools
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/rig"))

import layers

import images
import registry
from api import CORE, Api, is_ready
from card import FAST
from checks import eventually, log, require
from contenders import CARDS, Contender, Coracle, Upstream, spread
from lab import Lab
from manifests import IDLE, container, template
from runner import run_in_lab

# In place of a card: a directory on this machine's own disk.
DISK = "disk"
GZIP_LEVEL = 4
PULL_SECONDS_MAX = 3600
POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Pull:
    ready_seconds: float
    # Both start a pod before its files are on the disk.
    synced_seconds: float
    cpu_seconds: float
    added_mebibytes: float


class Puller:
    """The process that pulls: Coracle's node, or containerd."""

    def __init__(self, board: Contender) -> None:
        pid = board.run("pgrep --exact containerd").strip() if isinstance(board, Upstream) else board.node_pid()
        self._proc = board.root / "proc" / pid

    def cpu_seconds(self) -> float:
        """Includes children that have ended, because containerd uses `unpigz` if that is installed."""
        fields = (self._proc / "stat").read_text().rpartition(")")[2].split()
        return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")

    def anonymous_mebibytes(self) -> float:
        return int((self._proc / "status").read_text().partition("RssAnon:")[2].split()[0]) / 1024

    @contextmanager
    def memory_samples(self) -> Iterator[list[float]]:
        samples = [self.anonymous_mebibytes()]
        done = threading.Event()

        def sample() -> None:
            while not done.wait(POLL_SECONDS):
                samples.append(self.anonymous_mebibytes())

        sampler = threading.Thread(target=sample)
        sampler.start()
        try:
            yield samples
        finally:
            done.set()
            sampler.join()


def data_directory(board: Contender) -> Path:
    return Path(board.pki).parent


def install(board: Contender, directory_on_disk: str | None) -> None:
    data = board.root / data_directory(board)
    data.mkdir()
    if directory_on_disk:
        board.run(f"mount --bind {directory_on_disk} /{data_directory(board)}")

    # Kubernetes' programs are taken from the PATH, because they would leave no room for the image.
    if isinstance(board, Upstream):
        host = data / "registries" / registry.HOST
        host.mkdir(parents=True)
        (host / "hosts.toml").write_text(f'[host."https://{registry.HOST}"]\nskip_verify = true\n')
    else:
        board.copy_programs()
        (data / "registries.yaml").write_text(registry.NODE_CONFIG)


def run_pod(api: Api, name: str, image: str) -> None:
    pod = template(name, container(IDLE, image=image))
    pod["metadata"]["name"] = name
    api.ensure(f"{CORE}/pods", pod)

    def require_ready() -> None:
        require(is_ready(api.get(f"{CORE}/pods/{name}")), f"the pod {name} is not ready")

    eventually(require_ready, PULL_SECONDS_MAX, POLL_SECONDS)


def measure(board: Contender, card: str, image: str) -> Pull:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory, ExitStack() as cleanup:
        cleanup.callback(board.switch_off)
        board.card.format()
        board.switch_on(partial(install, board, directory if card == DISK else None))
        api = eventually(board.api, pause=0.2)
        run_pod(api, "warm-up", images.SHELL)

        sync = partial(subprocess.run, ["sync", "--file-system", board.root / data_directory(board)], check=True)
        sync()
        puller = Puller(board)
        with board.card.at_speed(FAST if card == DISK else CARDS[card]), puller.memory_samples() as memory:
            cpu_before = puller.cpu_seconds()
            start = time.monotonic()
            run_pod(api, "large", image)
            ready = time.monotonic()
            sync()
            return Pull(
                ready - start, time.monotonic() - start, puller.cpu_seconds() - cpu_before, max(memory) - memory[0]
            )


def report(title: str, pulls: list[Pull], first: list[Pull]) -> None:
    ratios = [own.ready_seconds / other.ready_seconds for own, other in zip(pulls, first, strict=True)]
    print(f"{title}: ready after {spread([pull.ready_seconds for pull in pulls])} s, {spread(ratios)} times the first")
    print(f"  synced after {spread([pull.synced_seconds for pull in pulls])} s")
    print(f"  CPU time: {spread([pull.cpu_seconds for pull in pulls])} s")
    print(f"  peak of added anonymous memory: {spread([pull.added_mebibytes for pull in pulls])} MiB")


def compare(arguments: argparse.Namespace, lab: Lab) -> bool:
    publish = registry.Registry(lab).publish_layers
    sizes = {size: publish(str(size), layers.large_image(size), GZIP_LEVEL) for size in arguments.mebibytes}
    with ExitStack() as cleanup:
        binaries = enumerate(arguments.binaries, start=1)
        boards: list[Contender] = [Coracle(lab, number, cleanup, binary) for number, binary in binaries]
        if arguments.kubernetes:
            boards.append(Upstream(lab, len(boards) + 1, cleanup))

        for card, (size, image) in itertools.product(arguments.cards, sizes.items()):
            pulls: dict[Contender, list[Pull]] = {board: [] for board in boards}
            for _ in range(arguments.rounds):
                for board in boards:
                    pulls[board].append(measure(board, card, image))
                    log.info("%s, %s MiB, %s: %s", card, size, board.label, pulls[board][-1])

            for board in boards:
                report(f"{card}, {size} MiB, {board.label}", pulls[board], pulls[boards[0]])
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="pull", description=__doc__)
    parser.add_argument("binaries", type=Path, nargs="+", help="Coracle, and other builds to compare it with")
    parser.add_argument("--cards", choices=[DISK, *CARDS], nargs="+", default=[DISK, "ordinary"])
    parser.add_argument("--mebibytes", type=int, nargs="+", default=[100, 730], help="unpacked; a card has 2 GiB")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--kubernetes", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--logs", type=Path, help="the directory for the boards' logs")
    arguments = parser.parse_args()
    return run_in_lab("pull", arguments.binaries[0], arguments.logs, partial(compare, arguments))


if __name__ == "__main__":
    sys.exit(main())
