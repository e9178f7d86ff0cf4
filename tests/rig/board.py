"""A board: namespaces with a card, a clock and a link to the lab's switch."""

import fcntl
import os
import signal
import struct
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import cgroups
import network
from card import FAST, Card
from checks import TIMEOUT_SECONDS, CheckError, require, shell
from clock import Clock
from lab import Lab

INIT = Path(__file__).resolve().with_name("init.sh")
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = struct.pack("I", 2)


class Board:
    def __init__(self, lab: Lab, number: int, role: str, cleanup: ExitStack) -> None:
        self.lab = lab
        self.number = number
        self.role = role
        self.name = f"node{number}"
        self.address = f"{network.NETWORK}.{number}"
        self.cgroup = f"{lab.name}-{number}"
        self.log = lab.logs / f"{self.name}.log"
        self.card = Card(lab.work / f"card{number}", self.cgroup, cleanup)
        self.clock = Clock(lab.work / f"clock{number}")
        # An upgrade replaces it.
        self.binary = lab.work / f"bin{number}" / "coracle"
        self.binary.parent.mkdir(exist_ok=True)
        self.binary.unlink(missing_ok=True)
        self.binary.hardlink_to(lab.binary)
        self.profile = "pi-4"
        self.options = ""
        self.wrapper = ""  # A program that runs the node, with its options.

        self._unshare: subprocess.Popen[bytes] | None = None
        self._init_pid = 0
        self.cpu_percent: int | None = None
        cleanup.callback(self.switch_off)

    @property
    def is_on(self) -> bool:
        return self._init_pid != 0

    @property
    def root(self) -> Path:
        return Path(f"/proc/{self._init_pid}/root")

    @property
    def data(self) -> Path:
        return self.root / "var/lib/coracle"

    @property
    def network_namespace(self) -> str:
        return f"/proc/{self._init_pid}/ns/net"

    def has_unsynced_images(self) -> bool:
        """A power cut would lose them, also after a sync of the file system."""
        return any(self.data.glob("images/replaced/*/unsynced.json"))

    def node_pid(self) -> str:
        return (self.root / "run/node.pid").read_text().strip()

    def node_pid_on_host(self) -> int:
        for pid in shell(f"pgrep --ns {self._init_pid} --nslist pid").split():
            with suppress(FileNotFoundError, ProcessLookupError):
                if f"NSpid:\t{pid}\t{self.node_pid()}\n" in Path(f"/proc/{pid}/status").read_text():
                    return int(pid)
        raise CheckError(f"the node of {self.name} does not run")

    def run(self, command: str, *, check: bool = True, timeout: int = TIMEOUT_SECONDS) -> str:
        return shell(f"nsenter --target {self._init_pid} --mount --net --pid {command}", check=check, timeout=timeout)

    def coracle(self, arguments: str, *, check: bool = True) -> str:
        return self.run(f"{self.lab.binary} {arguments}", check=check)

    def signal_node(self, name: str) -> None:
        # The node may be between two starts.
        self.run(f"sh -c 'kill -{name} $(cat /run/node.pid)'", check=False)

    def restart_node(self) -> None:
        """Like `systemctl restart`: the node can see the job while it stops, and no delay follows."""
        unit = cgroups.memory_group(self.cgroup).name
        (self.root / "run/systemd/system").mkdir(parents=True)
        systemctl = self.root / "run/systemd/systemctl"
        systemctl.write_text(f'#!/bin/sh\n[ "$1" != list-jobs ] || echo "1 {unit} restart running"\n')
        systemctl.chmod(0o755)
        self.signal_node("TERM")

    def limit_cpu(self, percent: int) -> None:
        """Gives the node process a share of one core; 0 means no limit. The first call must precede the boot."""
        self.cpu_percent = percent
        if self.is_on:
            cgroups.limit_cpu(self.cgroup, self._init_pid, percent)
            cgroups.prioritize(self.cgroup)

    def configure_link(self) -> None:
        network.set_address(self.network_namespace, self.address)

    def node_command(self) -> str:
        return f"""{self.binary} up --node-name {self.name} --cgroup-root {self.cgroup} --profile {self.profile}
            --image-dir {self.lab.work}/images --eviction-pressure-transition-period 10s {self.options}"""

    def switch_on(self, before_start: Callable[[], object] = lambda: None) -> None:
        """Boots the board. `before_start` runs when the card is mounted."""
        node = f"{self.wrapper} {self.node_command()}"
        with self.log.open("a") as log, self.card.at_speed(FAST):
            unshare = subprocess.Popen(
                ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", INIT, self.card.device, *node.split()],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                bufsize=0,
                cwd="/",
                start_new_session=True,
            )
            assert unshare.stdin and unshare.stdout
            require(unshare.stdout.readline(), f"{self.name} cannot mount its card")
        self._unshare = unshare
        self._init_pid = int(shell(f"pgrep --parent {unshare.pid}"))

        cgroups.account_memory(self.cgroup, self._init_pid)
        if self.cpu_percent is not None:
            self.limit_cpu(self.cpu_percent)
        self.clock.attach(self.root)
        network.connect(self.network_namespace, self.number, self.name)
        self.configure_link()

        before_start()
        unshare.stdin.write(b"\n")

    def switch_off(self) -> None:
        """Cuts the power: the card loses what was not synced."""
        if self._unshare is None:
            return

        shell(f"ip link set {self.name} nomaster", check=False)
        self._stop_file_system()
        os.kill(self._init_pid, signal.SIGKILL)
        self._init_pid = 0

        with self.card.at_speed(FAST):
            self._unshare.communicate(timeout=TIMEOUT_SECONDS)
            self._unshare = None
            shell(f"ip link delete {self.name}", check=False)
            cgroups.remove(self.cgroup)
            self.card.wait_until_unmounted()

    def _stop_file_system(self) -> None:
        mount = os.open(self.data.parent, os.O_RDONLY)
        try:
            # Any other file system must be spared.
            require(os.fstat(mount).st_dev == self.card.device.stat().st_rdev, f"{self.name} has no card")
            fcntl.ioctl(mount, EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH)
        finally:
            os.close(mount)
