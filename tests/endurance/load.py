"""The interface of the full cluster's loads."""

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from accounts import Account
from board import Board
from cluster import Cluster

# Runs on slow servers. Returns evidence of its work, or raises if it had no effect.
Action = Callable[[], str]


@dataclass(frozen=True)
class Context:
    cluster: Cluster
    leader: Board
    account: Account
    seconds: int
    cleanup: ExitStack  # Closed after the measurement.


@dataclass(frozen=True)
class Load:
    prepare: Callable[[Context], Action]  # Runs at full speed, before the measurement.
    elections: int = 0
    pause_seconds: int = 0  # A paused server answers nobody, so the budgets of waits grow by this.
    restarts: Callable[[Context], list[Board]] | None = None  # The servers whose process it replaces.
    is_planned: bool = True  # Then no visit to an ingress may fail.
