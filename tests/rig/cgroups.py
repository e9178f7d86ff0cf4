"""The cgroups of a board: NAME, which its node creates for shims and pods, and NAME-node for the other processes."""

import os
from contextlib import suppress
from pathlib import Path

from checks import eventually, require

ROOT = Path("/sys/fs/cgroup")
IS_V2 = (ROOT / "cgroup.controllers").exists()
MEMORY = ROOT if IS_V2 else ROOT / "memory"
BLKIO = ROOT / "blkio"


def account_memory(name: str, pid: int) -> None:
    group = MEMORY / f"{name}-node"
    group.mkdir(exist_ok=True)
    (group / "cgroup.procs").write_text(str(pid))


def limit_writes(name: str, device: str, bytes_per_second: int, requests_per_second: int) -> None:
    """Throttles the board's writes to the device MAJOR:MINOR; 0 means no limit.

    The root of cgroup v2 takes no limit. There the node and the pods each get this one, and ext4's journal gets none.
    """
    if not IS_V2:
        require(BLKIO.is_dir(), f"slow cards need {BLKIO}")
        (BLKIO / "blkio.throttle.write_bps_device").write_text(f"{device} {bytes_per_second}")
        (BLKIO / "blkio.throttle.write_iops_device").write_text(f"{device} {requests_per_second}")
        return

    require("io" in (ROOT / "cgroup.controllers").read_text().split(), "slow cards need the cgroup controller io")
    (ROOT / "cgroup.subtree_control").write_text("+io")

    # Without this child, the node would remove its cgroup, and the limit, with its last pod.
    (ROOT / name / "keep").mkdir(parents=True, exist_ok=True)
    for group in (ROOT / name, ROOT / f"{name}-node"):
        group.mkdir(exist_ok=True)
        (group / "io.max").write_text(f"{device} wbps={bytes_per_second or 'max'} wiops={requests_per_second or 'max'}")


def find(name: str) -> list[Path]:
    """The board's cgroups in all hierarchies, children before their parents."""
    tops = {top.resolve() for top in ROOT.glob(f"{name}*" if IS_V2 else f"*/{name}*")}
    return [Path(group) for top in tops for group, _, _ in os.walk(top, topdown=False)]


def remove(name: str) -> None:
    for group in find(name):
        eventually(group.rmdir, pause=0.1)


def kernel_bytes(name: str) -> int:
    """The kernel memory that the board pins. Its caches are reclaimed first."""
    total = 0
    for group in MEMORY.glob(f"{name}*"):
        if IS_V2:
            # The kernel reports that it has found less than this.
            with suppress(BlockingIOError):
                (group / "memory.reclaim").write_text("1G")
            statistics = dict(line.split() for line in (group / "memory.stat").read_text().splitlines())
            total += int(statistics["kernel"])
        else:
            (group / "memory.force_empty").write_text("0")
            total += int((group / "memory.kmem.usage_in_bytes").read_text())
    return total
