"""The lab: network and mount namespaces with a switch that leads nowhere. Several labs can run side by side."""

import ctypes
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import images
import network
from checks import shell

CLONE_NEWNS = 0x0002_0000
CLONE_NEWNET = 0x4000_0000


@dataclass(frozen=True)
class Lab:
    binary: Path
    work: Path  # A tmpfs that all boards see.
    logs: Path

    @property
    def name(self) -> str:
        """Unique on this machine."""
        return self.work.name


def call_libc(function: str, *arguments: int) -> None:
    if ctypes.CDLL(None, use_errno=True)[function](*arguments) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{function}: {os.strerror(code)}")


@contextmanager
def enter(binary: Path, logs: Path) -> Iterator[Lab]:
    """Moves this process, which must have no threads yet, into a new lab."""
    call_libc("unshare", CLONE_NEWNS | CLONE_NEWNET)

    # The user's kubeconfig and proxies must not reach the boards.
    for name in set(os.environ) - {"PATH"}:
        del os.environ[name]

    work = Path(tempfile.mkdtemp(prefix="endurance-", dir="/tmp"))
    os.environ["HOME"] = str(work)
    shell(f"mount --make-rprivate /; mount -t tmpfs none {work}")
    try:
        network.create_switch()
        (work / "images").mkdir()
        (work / "images/shell.tar").write_bytes(images.archive(images.SHELL_TAGS, images.shell_files()))

        # A build may replace the binary during a long run.
        copy = work / "coracle"
        copy.write_bytes(binary.read_bytes())
        copy.chmod(0o755)
        yield Lab(copy, work, logs)
    finally:
        shell(f"umount --lazy {work}")
        work.rmdir()
