"""The CPU time of single operations, summed over the servers' node processes."""

import ctypes
import time
from collections.abc import Callable

from board import Board
from checks import eventually, require
from cluster import Cluster
from request_loads import NO_SECRETS

IDLE_SECONDS = 2
# Time for a new leader to start its controllers.
TAKEOVER_SECONDS = 5


def cpu_clock(server: Board) -> int:
    clock = ctypes.c_int()
    error = ctypes.CDLL(None).clock_getcpuclockid(server.node_pid_on_host(), ctypes.byref(clock))
    require(not error, f"cannot read the CPU time of {server.name}")
    return clock.value


def replace_leader(cluster: Cluster) -> None:
    leader = eventually(cluster.leader)
    follower = next(server for server in cluster.servers if server is not leader)
    leader.signal_node("STOP")
    try:
        eventually(lambda: require(cluster.leader(follower) is not leader, "no other server leads"), pause=0.3)
    finally:
        leader.signal_node("CONT")
    time.sleep(TAKEOVER_SECONDS)


def report(cluster: Cluster) -> None:
    clocks = [cpu_clock(server) for server in cluster.servers]

    def measure(name: str, budget: float, repeats: int, operation: Callable[[], object]) -> None:
        before = sum(map(time.clock_gettime, clocks))
        for _ in range(repeats):
            operation()
        seconds = (sum(map(time.clock_gettime, clocks)) - before) / repeats
        print(f"CPU seconds of {name}: {seconds:.3f}{'!' if seconds > budget else ''} (budget {budget})")

    time.sleep(IDLE_SECONDS)
    measure("Secrets by a label that none has", 0.01, 3, lambda: cluster.api().get(NO_SECRETS))
    measure("status", 0.1, 1, lambda: require(cluster.admin.coracle("status", check=False), "status prints nothing"))
    measure("a new leader", 0.3, 1, lambda: replace_leader(cluster))
