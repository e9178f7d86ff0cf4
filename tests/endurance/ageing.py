"""Repeats everything that a site repeats. At the end, the census must be where it was after the first tenth."""

import math
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from threading import Event

import census
import tolerances
from api import CORE
from board import Board
from cheap_operations import OPERATIONS, Call, forward_port
from checks import FAILURES, TIMEOUT_SECONDS, eventually, log, require
from cluster import Cluster
from lab import Lab
from registry import Registry
from residents import TOKEN_SECONDS, Residents
from slow_operations import SlowOperations


@dataclass(frozen=True)
class Form:
    probes: int
    cheap: int
    slow: int
    token_renewals: int
    stages: tuple[int, ...]  # The tenths after which elections are held, and Events expire.
    tolerances: census.Tolerances
    containers_per_kind: int = 3  # On each node. Each has two probes a second.
    tokens_per_node: int = 250
    baseline_seconds: int = 35  # A node returns free memory every 30 s.


FORMS = {
    "short": Form(
        probes=1000,
        cheap=40,
        slow=2,
        token_renewals=0,
        stages=(1, 10),
        tolerances=tolerances.AFTER_FEW_OPERATIONS,
        containers_per_kind=1,
        tokens_per_node=1,
        baseline_seconds=2,
    ),
    "medium": Form(
        probes=20_000,
        cheap=400,
        slow=10,
        token_renewals=1000,
        stages=(1, 4, 7, 10),
        tolerances=tolerances.AFTER_FEW_OPERATIONS,
    ),
    "full": Form(
        probes=100_000,
        cheap=2000,
        slow=50,
        token_renewals=2000,
        stages=tuple(range(1, 11)),
        tolerances=tolerances.AFTER_OPERATIONS,
    ),
}
# For a figure that still rises at the end of the full form: a cache levels off, and a leak does not.
FORMS["long"] = replace(
    FORMS["full"],
    probes=200_000,
    cheap=4000,
    slow=100,
    token_renewals=4000,
    tolerances=tolerances.AFTER_TWICE_THE_OPERATIONS,
)
# Small caches fill early, so they cannot hide a leak. The agent's profile also keeps logs in memory.
PROFILES = {"server": "generic-armv7", "agent": "pi-zero-2-w"}
LANES_AT_ONCE = 18
RETRY_SECONDS = 20


class Site:
    def __init__(self, lab: Lab, form: Form, cleanup: ExitStack) -> None:
        self.form = form
        self.cluster = Cluster(lab, cleanup, request_timeout=TIMEOUT_SECONDS)
        self.slow = SlowOperations(self.cluster, cleanup)
        for board in self.cluster.boards:
            board.profile = PROFILES[board.role]
        self.cluster.start(self.slow.server_options)
        cleanup.callback(self.cluster.log_state)

        self.residents = Residents(self.cluster, form.containers_per_kind, form.tokens_per_node)
        self.slow.add_visitor()

        self._tenths = 0
        self._failed = Event()

    def advance_to(self, tenths: int) -> None:
        """Runs the operations side by side, then the elections, during which requests may fail."""

        def share_of(total: float) -> range:
            return range(math.ceil(total * self._tenths / 10), math.ceil(total * tenths / 10))

        slow = self.slow
        boards = self.cluster.boards
        lanes = [
            partial(self._repeat, operation.__name__, operation, share_of(self.form.slow))
            for operation in (slow.save_snapshot, slow.back_up_volume, slow.release, slow.reconnect_node)
        ]
        lanes += [
            partial(
                self._repeat,
                f"{name} at {board.name}",
                partial(self._call, operation, board),
                share_of(self.form.cheap / len(boards)),
            )
            for name, operation in OPERATIONS.items()
            for board in boards
        ]

        with ThreadPoolExecutor(LANES_AT_ONCE) as pool:
            try:
                for lane in as_completed([pool.submit(lane) for lane in lanes]):
                    lane.result()
            except BaseException:
                self._failed.set()
                raise

        self._repeat("elections", slow.elect, share_of(self.form.slow))
        eventually(self._require_no_short_pods)
        self._wait_for_nodes(tenths)
        self._tenths = tenths

    def _repeat(self, name: str, operation: Callable[[int], None], numbers: range) -> None:
        start = time.monotonic()
        for number in numbers:
            if self._failed.is_set():
                return
            try:
                operation(number)
            except FAILURES as error:
                # A busy machine causes elections, which end requests and streams.
                print(f"trying again: {name}, number {number}: {error}")
                eventually(partial(operation, number), RETRY_SECONDS)
        log.info("%s: %d in %.0f s", name, len(numbers), time.monotonic() - start)

    def _call(self, operation: Callable[[Call], None], board: Board, number: int) -> None:
        boards = self.cluster.boards
        entry = boards[(board.number + number // 2 + 1) % len(boards)]
        operation(Call(self.cluster.api(entry), board.name, number))

    def _require_no_short_pods(self) -> None:
        for name, pod in self.cluster.api().by_name(f"{CORE}/pods").items():
            require(not name.startswith("job-") and "deletionTimestamp" not in pod["metadata"], f"{name} remains")

    def _wait_for_nodes(self, tenths: int) -> None:
        """Probes and renewals come at the nodes' own pace."""

        def require_enough() -> None:
            renewals = self.residents.token_renewals()
            probes = self.residents.probes().total()
            require(probes >= self.form.probes * tenths / 10, f"only {probes} probes have passed")
            require(tenths < 10 or renewals >= self.form.token_renewals, f"only {renewals} tokens were renewed")

        eventually(require_enough, TOKEN_SECONDS, pause=3)

    def require_still_working(self) -> None:
        eventually(self.residents.require_probes_pass)

        # The last bytes must arrive even if the pod closes its connection first.
        for number in range(16):
            self._call(partial(forward_port, path="/close"), self.cluster.agent, number)

    def print_totals(self) -> None:
        print(", ".join(f"{count} {kind}" for kind, count in self.residents.probes().items()))
        print(f"{self.residents.token_renewals()} renewals of pods' tokens")
        print(f"{self.form.cheap} each: {', '.join(OPERATIONS)}")
        print(f"{self.form.slow} each: snapshots, volume backups, releases, node reconnects, elections")


def run(lab: Lab, form: Form) -> bool:
    Registry(lab)
    start = time.monotonic()
    with ExitStack() as cleanup:
        site = Site(lab, form, cleanup)
        cluster = site.cluster
        processes = [board.node_pid() for board in cluster.boards]

        for tenths in form.stages:
            site.advance_to(tenths)
            print(f"{time.monotonic() - start:5.0f} s: {tenths} of 10 tenths")
            if tenths == 1:
                baseline = census.take_baseline(cluster, form.baseline_seconds)
            elif tenths < 10:
                census.print_trend(cluster, f"tenth-{tenths}", form.baseline_seconds)

        final = census.take_final(cluster, baseline, form.tolerances)
        site.print_totals()
        is_level = census.report(baseline, final, form.tolerances)

        require(processes == [board.node_pid() for board in cluster.boards], "a node has restarted")
        site.require_still_working()
        return is_level
