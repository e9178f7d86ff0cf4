"""Measures what a console that is left open costs a server with the full cluster's objects. As root, with Chromium.

Each page is measured in a quiet cluster, and then while a pod is deleted every five seconds. The figures are the
CPU time and the writes of the node's process.
"""

import argparse
import re
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/rig"))

from browser import Browser

import full_objects
from board import Board
from cluster import Cluster
from lab import Lab
from runner import run_in_lab

# The address and a text of each page.
PAGES = {"overview": ("#/", "node1"), "application": ("#/application/app0", "web10")}
# After this time without input, a page counts as left open.
SETTLE_SECONDS = 60
STEP_SECONDS = 5
TICKS_PER_SECOND = 100


def used(server: Board) -> tuple[float, int]:
    """CPU seconds and written bytes."""
    process = Path(f"/proc/{server.node_pid_on_host()}")
    ticks = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
    written = re.findall(r"^write_bytes: (\d+)", (process / "io").read_text(), re.MULTILINE)
    return sum(map(int, ticks)) / TICKS_PER_SECOND, int(written[0])


def measure(name: str, server: Board, seconds: int, step: Callable[[], None]) -> None:
    cpu_before, written_before = used(server)
    start = time.monotonic()
    for _ in range(seconds // STEP_SECONDS):
        step()
        time.sleep(STEP_SECONDS)

    cpu, written = used(server)
    percent = 100 * (cpu - cpu_before) / (time.monotonic() - start)
    print(f"{name}: {percent:.2f} % of a core, {(written - written_before) >> 10} KiB written")


def run(seconds: int, lab: Lab) -> bool:
    with ExitStack() as cleanup:
        cluster = Cluster(lab, cleanup, request_timeout=20, servers=1, agents=0)
        cluster.start()
        api = cluster.api()
        full_objects.fill(api)

        def delete_a_pod() -> None:
            pods = full_objects.collection(0, "pods")
            api.delete(f"{pods}/{min(api.by_name(pods))}")

        def measure_page(name: str) -> None:
            time.sleep(SETTLE_SECONDS)
            measure(f"{name}, quiet", cluster.admin, seconds, lambda: None)
            measure(f"{name}, changing", cluster.admin, seconds, delete_a_pod)

        # The fill leaves a snapshot of the store due, which the next writes trigger.
        measure("warm-up", cluster.admin, seconds, delete_a_pod)
        measure_page("closed")
        browser = Browser(lab.work / "chromium", cleanup)
        browser.open(cluster.admin.coracle("console --device bench").split()[-1])
        browser.see("node1")
        for name, (address, text) in PAGES.items():
            browser.evaluate(f"location.hash = {address!r}")
            browser.see(text)
            measure_page(name)
            browser.see(text)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="open_console", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seconds", type=int, default=60, help="of each measurement (default: 60)")
    parser.add_argument("--logs", type=Path, help="the directory for the server's log")
    arguments = parser.parse_args()
    return run_in_lab("open-console", arguments.binary, arguments.logs, partial(run, arguments.seconds))


if __name__ == "__main__":
    sys.exit(main())
