"""Slow boards: the profile of a Raspberry Pi 3, a quarter of a core and an ordinary card."""

from collections.abc import Iterator
from contextlib import contextmanager

import cgroups
from board import Board
from card import FAST, ORDINARY

CPU_PERCENT = 25
# The smallest board that must hold the objects. The node derives its budgets from this limit.
NODE_MEBIBYTES = 512


def prepare(boards: list[Board]) -> None:
    """Must precede the first boot. The boards start at full speed."""
    for board in boards:
        board.profile = "pi-3"
        board.limit_cpu(0)


def limit_memory(boards: list[Board]) -> None:
    for board in boards:
        cgroups.limit_memory(board.cgroup, NODE_MEBIBYTES << 20)


@contextmanager
def throttled(boards: list[Board]) -> Iterator[None]:
    for board in boards:
        board.limit_cpu(CPU_PERCENT)
        board.card.set_speed(ORDINARY)
    try:
        yield
    finally:
        for board in boards:
            board.limit_cpu(0)
            board.card.set_speed(FAST)
