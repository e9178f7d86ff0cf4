"""Checks that fail with a sentence, waits for them, and commands."""

import logging
import subprocess
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

TIMEOUT_SECONDS = 120

log = logging.getLogger("rig")


class CheckError(Exception):
    """A command, a request or a check has failed."""


FAILURES = (CheckError, OSError)


def require(condition: object, complaint: str) -> None:
    if not condition:
        raise CheckError(complaint)


def eventually(attempt: Callable[[], T], seconds: float = TIMEOUT_SECONDS, pause: float = 1) -> T:
    """Repeats `attempt` until it works. The last one begins after the deadline, however slow the machine is."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            return attempt()
        except FAILURES as error:
            log.info("not yet: %s", error)
        time.sleep(pause)

    return attempt()


def shell(script: str, *, check: bool = True, timeout: int = TIMEOUT_SECONDS) -> str:
    """Runs a script and returns its output."""
    done = subprocess.run(
        ["timeout", "--signal=KILL", str(timeout), "sh", "-ec", script],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    require(not check or done.returncode == 0, f"{script[-120:]}: {done.stderr.strip()[-300:]}")
    return done.stdout
