"""Threads that measure how long a client waits, and how much memory the servers use."""

import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPException

from board import Board
from checks import FAILURES, log

MEMORY_INTERVAL_SECONDS = 0.1


class WaitMeter:
    """Repeats an operation. A wait lasts from its first attempt until one succeeds."""

    def __init__(self, name: str, attempt: Callable[[], None], interval: float, stopped: threading.Event) -> None:
        self.name = name
        self.last_success = 0.0
        self.failures = 0

        self._longest = 0.0
        self._waiting_since: float | None = None
        threading.Thread(target=self._run, args=(attempt, interval, stopped), daemon=True).start()

    def reset(self) -> None:
        self.failures = 0
        self._longest = 0.0

    def longest(self) -> float:
        """Includes a wait that has not ended."""
        since = self._waiting_since
        return max(self._longest, time.monotonic() - since if since else 0)

    def _run(self, attempt: Callable[[], None], interval: float, stopped: threading.Event) -> None:
        while not stopped.is_set():
            self._waiting_since = self._waiting_since or time.monotonic()
            try:
                attempt()
            except (*FAILURES, HTTPException) as error:
                log.info("%s: %r", self.name, error)
                self.failures += 1
            else:
                self._longest = self.longest()
                self._waiting_since = None
                self.last_success = time.monotonic()
            stopped.wait(interval)


class MemoryMeter:
    """Samples the anonymous memory of the largest node process."""

    def __init__(self, servers: list[Board], stopped: threading.Event) -> None:
        self.peak_mebibytes = 0
        threading.Thread(target=self._run, args=(servers, stopped), daemon=True).start()

    def _run(self, servers: list[Board], stopped: threading.Event) -> None:
        while not stopped.wait(MEMORY_INTERVAL_SECONDS):
            for server in servers:
                # The node may be between two starts.
                with suppress(OSError):
                    status = (server.root / "proc" / server.node_pid() / "status").read_text()
                    if found := re.search(r"RssAnon:\s+(\d+)", status):
                        self.peak_mebibytes = max(self.peak_mebibytes, int(found[1]) // 1024)
