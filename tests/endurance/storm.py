"""Rounds of overlapping faults. After each, the cluster must heal by itself and have lost nothing."""

import dataclasses
import random
import re
import time
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime

import census
import clock
import full_objects
import health
import plan
import slow_boards
import tolerances
from api import BATCH, CORE
from board import Board
from card import FAST, ORDINARY
from checks import FAILURES, eventually, log, require
from cluster import Cluster
from faults import Fault
from lab import Lab
from plan import Plan
from workload import Workload

CLOCK_ERROR_SECONDS_MAX = 60


@dataclass(frozen=True)
class Options:
    seed: int
    rounds: int
    plans: list[Plan]  # Drawn from the seed if empty, like the clocks.
    clocks: list[str]
    fast_cards: bool
    same_clocks: bool
    full: bool


class Storm:
    def __init__(self, options: Options) -> None:
        self.options = options
        self.played = 0
        self.failed_rounds = 0
        self.failed_censuses = 0

        faults = plan.BOARD_FAULTS + plan.NETWORK_FAULTS
        faults += [] if options.fast_cards else plan.SPEED_FAULTS
        faults += [] if options.same_clocks else plan.CLOCK_FAULTS
        rng = random.Random(options.seed)
        self.plans = options.plans or [plan.draw(rng, faults) for _ in range(options.rounds)]

        excluded = {step.kind for given in options.plans for step in given.steps} - {*faults, *plan.OPERATIONS}
        require(not excluded, f"--fast-cards or --same-clocks excludes {excluded}")

    def set_up(self, lab: Lab, cleanup: ExitStack) -> Workload:
        logs = lab.logs / f"from-round-{self.played + 1}"
        logs.mkdir(exist_ok=True)
        cluster = Cluster(dataclasses.replace(lab, logs=logs), cleanup, request_timeout=10)
        if self.options.full:
            slow_boards.prepare(cluster.boards)
        cluster.start("--fast-failover")
        if self.options.full:
            full_objects.fill(cluster.api())
        workload = Workload(cluster, cleanup)
        eventually(lambda: health.check(workload, set()))

        if self.options.full:
            for board in cluster.boards:
                board.limit_cpu(slow_boards.CPU_PERCENT)
        if not self.options.fast_cards:
            cluster.set_speed(ORDINARY)
        if not self.options.same_clocks:
            rng = random.Random(f"{self.options.seed} {self.played}")
            offsets = self.options.clocks or rng.sample(plan.OFFSETS, len(cluster.boards))
            require(len(offsets) == len(cluster.boards), "--clocks needs an offset for each board")
            for board, offset in zip(cluster.boards, offsets, strict=True):
                board.clock.set(offset)
            require_shifted_clock(cluster.agent)
            eventually(lambda: health.check(workload, set()))
        return workload

    def play_until_failure(self, workload: Workload) -> None:
        first_tenth = self.played + max(1, (self.options.rounds - self.played) // 10)
        baseline = None

        while self.played < self.options.rounds:
            if self.played == first_tenth:
                baseline = take_census(workload, None)
            if not self.play_round(workload):
                self.failed_rounds += 1
                return

        if baseline and not census.report(baseline, take_census(workload, baseline), tolerances.AFTER_FAULTS):
            self.failed_censuses += 1

    def play_round(self, workload: Workload) -> bool:
        cluster = workload.cluster
        current = self.plans[self.played % len(self.plans)]
        self.played += 1

        title = f"round {self.played}: --plan {current}"
        if not self.options.same_clocks:
            title += " --clocks=" + ",".join(board.clock.offset for board in cluster.boards)
        log.info("%s", title)

        try:
            inject(workload, current)
            print(f"{title} healed in {seconds_to_heal(workload):.0f} s")
        except FAILURES as error:
            print(f"{title} FAILED: {error}\n  status: {cluster.alarms(cluster.admin) or 'WELL'}")
            cluster.log_state()
            return False
        return True


def require_shifted_clock(board: Board) -> None:
    """Restarts the node and reads the time in its log, in case the binary has a clock that clock.c misses."""
    logged_before = board.log.stat().st_size
    board.signal_node("TERM")

    def logged_start() -> float:
        stamps = re.findall(rb"(\S+Z) .* the node is up", board.log.read_bytes()[logged_before:])
        require(stamps, f"{board.name} has not restarted")
        return datetime.fromisoformat(stamps[-1].decode()).timestamp()

    error = eventually(logged_start) - time.time() - board.clock.seconds
    require(abs(error) < CLOCK_ERROR_SECONDS_MAX, f"{board.name} logs a time {error:+.0f} s from its board's")


def find_targets(workload: Workload) -> dict[str, Board]:
    cluster = workload.cluster
    writer = cluster.board(workload.rows()[-1].node)
    copies = [board for board in cluster.boards if board is not writer and any(board.data.glob("volumes/*/data"))]
    require(copies, "no other board has a copy of the volume")

    roles = {"leader": cluster.leader(), "writer": writer, "copy": copies[0]}
    return roles | {board.name: board for board in cluster.boards}


def inject(workload: Workload, current: Plan) -> None:
    """Begins the faults, and ends them in reverse order."""
    cluster = workload.cluster
    rng = random.Random(str(current))
    targets = eventually(lambda: find_targets(workload))

    with ExitStack() as undo:
        for step in current.steps:
            board = targets[step.target]
            log.info("begin %s of %s", step.kind, board.name)
            Fault(cluster, board, rng, undo).begin(step.kind)
            undo.callback(log.info, "end %s of %s", step.kind, board.name)
            if step is not current.steps[-1]:
                undo.callback(time.sleep, rng.choice([0, 1, 5]))
            time.sleep(step.seconds)

        missed = [targets[target] for target in current.missed_targets()]
        if missed and not cluster.alarms(cluster.admin):
            # The cluster cannot miss a replacement that has not joined yet.
            known = {node["metadata"]["name"] for node in cluster.api().get("/api/v1/nodes")["items"]}
            known |= {member["name"] for member in cluster.api().get("/coracle/members")["items"]}
            unknown = {targets[step.target].name for step in current.steps if step.kind == "replace"} - known
            require(all(board.name in unknown for board in missed), "a board is away, but the status is well")


def seconds_to_heal(workload: Workload) -> float:
    start = time.monotonic()
    jobs = set(workload.jobs)
    eventually(lambda: health.check(workload, jobs))
    seconds = time.monotonic() - start

    workload.delete_jobs(jobs)
    return seconds


def take_census(workload: Workload, baseline: census.Census | None) -> census.Census:
    cluster = workload.cluster

    def delete_finished_pods() -> None:
        workload.delete_jobs(set(cluster.api().by_name(f"{BATCH}/jobs")))
        for phase in ("Failed", "Succeeded"):
            cluster.api().request("DELETE", f"{CORE}/pods?fieldSelector=status.phase={phase}")
        require(not cluster.api().by_name(f"{CORE}/pods?labelSelector=app=job"), "pods of deleted Jobs remain")

    with workload.without_new_jobs(), ExitStack() as speeds:
        for board in cluster.boards:
            speeds.enter_context(board.card.at_speed(FAST))
            if board.cpu_percent:
                speeds.callback(board.limit_cpu, board.cpu_percent)
                board.limit_cpu(0)
        eventually(delete_finished_pods)
        if baseline is None:
            return census.take_baseline(cluster, seconds=2)
        return census.take_final(cluster, baseline, tolerances.AFTER_FAULTS)


def run(lab: Lab, options: Options) -> bool:
    storm = Storm(options)
    if not options.same_clocks:
        clock.make_shiftable(lab.binary)

    try:
        # The round after a failed one gets a new cluster.
        while storm.played < options.rounds:
            with ExitStack() as cleanup:
                storm.play_until_failure(storm.set_up(lab, cleanup))
    finally:
        print(f"seed {options.seed}: {storm.played} rounds, of which {storm.failed_rounds} failed")
    return storm.failed_rounds + storm.failed_censuses == 0
