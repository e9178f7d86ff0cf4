"""Runs a test in a new lab, with a directory for its logs, and prints the result."""

import io
import logging
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import lab
from checks import FAILURES, log

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def interrupt(*_: object) -> None:
    """Ends the test, and lets no further signal disturb the clean-up."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit("interrupted")


def run_in_lab(name: str, binary: Path, logs: Path | None, test: Callable[[lab.Lab], bool]) -> int:
    """Returns the exit code."""
    for number in STOP_SIGNALS:
        signal.signal(number, interrupt)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)

    logs = Path(logs or tempfile.mkdtemp(prefix=f"coracle-{name}-")).resolve()
    logs.mkdir(parents=True, exist_ok=True)
    logging.basicConfig(filename=logs / "test.log", level=logging.INFO, format="%(asctime)s %(message)s")
    print(f"{name}: the logs are in {logs}")

    start = time.monotonic()
    try:
        with lab.enter(binary, logs) as entered:
            passed = test(entered)
    except FAILURES as error:
        log.exception("the test has ended early")
        print(error)
        passed = False

    print(f"{name}: {'passed' if passed else 'FAILED'} after {time.monotonic() - start:.0f} s")
    return 0 if passed else 1
