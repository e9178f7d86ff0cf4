"""An SD card: a throttled loop device in memory, below another one that queues and merges requests."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import cgroups
from checks import CheckError, eventually, shell

LOOP_CTL_ADD = 0x4C80
LOOP_CTL_REMOVE = 0x4C81
# Far above the devices that `losetup --find` gives to other programs.
LOOP_NUMBERS = range(30_000, 31_000)
QUEUE_SETTINGS = {"scheduler": "none", "max_sectors_kb": "512", "nr_requests": "8", "nomerges": "0"}


@dataclass(frozen=True)
class Speed:
    """Limits of writes in a second; 0 means none."""

    bytes: int
    requests: int


FAST = Speed(0, 0)
ORDINARY = Speed(10_000_000, 100)
WORN = Speed(1_000_000, 20)


def control_loop(request: int, number: int) -> None:
    with Path("/dev/loop-control").open("rb") as control:
        fcntl.ioctl(control, request, number)


def attach_new_loop(backing: Path, options: str) -> int:
    for number in LOOP_NUMBERS:
        with suppress(FileExistsError):
            control_loop(LOOP_CTL_ADD, number)
            shell(f"losetup {options} /dev/loop{number} {backing}")
            return number
    raise CheckError("no loop device is free")


@contextmanager
def loop_device(backing: Path, options: str = "") -> Iterator[Path]:
    """A new device, which is removed afterwards because its settings would outlast its use."""
    number = eventually(lambda: attach_new_loop(backing, options), seconds=3)
    try:
        yield Path(f"/dev/loop{number}")
    finally:
        shell(f"losetup --detach /dev/loop{number}")
        # Another program may take a device whenever it is free.
        with suppress(OSError):
            eventually(lambda: control_loop(LOOP_CTL_REMOVE, number), seconds=3, pause=0.1)


class Card:
    def __init__(self, file: Path, cgroup: str, cleanup: ExitStack) -> None:
        self._cgroup = cgroup
        # A change of speed can create cgroups while the board is off.
        cleanup.callback(cgroups.remove, cgroup)

        shell(f"truncate --size 2G {file}")
        self._flash = cleanup.enter_context(loop_device(file))
        file.unlink()

        self.device = cleanup.enter_context(loop_device(self._flash, "--direct-io=on"))
        for name, value in QUEUE_SETTINGS.items():
            Path("/sys/block", self.device.name, "queue", name).write_text(value)
        self.speed = FAST

    def set_speed(self, speed: Speed) -> None:
        if speed == self.speed:
            return

        number = Path("/sys/block", self._flash.name, "dev").read_text().strip()
        cgroups.limit_writes(self._cgroup, number, speed.bytes, speed.requests)
        self.speed = speed

    @contextmanager
    def at_speed(self, speed: Speed) -> Iterator[None]:
        before = self.speed
        self.set_speed(speed)
        try:
            yield
        finally:
            self.set_speed(before)

    def format(self) -> None:
        with self.at_speed(FAST):
            shell(f"mkfs.ext4 -qF -m0 -E lazy_itable_init=0 {self.device}")

    def wait_until_unmounted(self) -> None:
        eventually(lambda: os.close(os.open(self.device, os.O_RDONLY | os.O_EXCL)), pause=0.1)

    def bytes_written(self) -> int:
        sectors = Path("/sys/block", self._flash.name, "stat").read_text().split()[6]
        return int(sectors) * 512
