"""The cgroups of a board: NAME, which its node creates for shims and pods, and NAME-node for the other processes."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from checks import eventually, require

ROOT = Path("/sys/fs/cgroup")
IS_V2 = (ROOT / "cgroup.controllers").exists()
MEMORY = ROOT if IS_V2 else ROOT / "memory"
BLKIO = ROOT / "blkio"
CPU = ROOT if IS_V2 else ROOT / "cpu"
# A short period imitates a slow core. The default would stop the process for most of 100 ms.
CPU_PERIOD_MICROSECONDS = 20_000


def memory_group(name: str) -> Path:
    """The cgroup of the board's processes, without its pods."""
    return MEMORY / f"{name}-node"


def account_memory(name: str, pid: int) -> None:
    group = memory_group(name)
    group.mkdir(exist_ok=True)
    (group / "cgroup.procs").write_text(str(pid))


def limit_memory(name: str, size: int) -> None:
    """Limits the board's processes, without its pods, until it is switched off."""
    if IS_V2:
        (ROOT / "cgroup.subtree_control").write_text("+memory")
    (memory_group(name) / ("memory.max" if IS_V2 else "memory.limit_in_bytes")).write_text(str(size))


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


def prioritize(name: str) -> Path:
    """Gives a cgroup a high CPU weight, so that other work on the machine does not delay it."""
    group = CPU / name
    group.mkdir(exist_ok=True)
    if IS_V2:
        (ROOT / "cgroup.subtree_control").write_text("+cpu")
        (group / "cpu.weight").write_text("5000")
    else:
        (group / "cpu.shares").write_text("50000")
    return group


def limit_cpu(name: str, pid: int, percent: int) -> None:
    """Gives a process and its future children a share of one core; 0 means no limit."""
    group = prioritize(f"{name}-node")
    quota = CPU_PERIOD_MICROSECONDS * percent // 100
    if IS_V2:
        (group / "cpu.max").write_text(f"{quota or 'max'} {CPU_PERIOD_MICROSECONDS}")
    else:
        (group / "cpu.cfs_period_us").write_text(str(CPU_PERIOD_MICROSECONDS))
        (group / "cpu.cfs_quota_us").write_text(str(quota or -1))
    (group / "cgroup.procs").write_text(str(pid))


@contextmanager
def prioritized_process(name: str) -> Iterator[None]:
    """Runs this process in a new cgroup with a high CPU weight."""
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    original = next(path for _, controllers, path in entries if ("" if IS_V2 else "cpu") in controllers.split(","))

    (prioritize(name) / "cgroup.procs").write_text(str(os.getpid()))
    try:
        yield
    finally:
        (CPU / original.lstrip("/") / "cgroup.procs").write_text(str(os.getpid()))
        remove(name)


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
