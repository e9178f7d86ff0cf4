"""A board that can run any release, at a fixed date."""

import os
import shutil
import time
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import clock
import images
from api import CORE, Api, admin_tls
from board import Board
from checks import eventually, require
from fixture import Fixture
from lab import Lab

# The boards never see the true date, so the fixtures' certificates and tokens do not expire.
RECORDED_AT = datetime(2026, 6, 1, tzinfo=UTC)
CHECKED_AT = RECORDED_AT + timedelta(days=1)

# Early releases took the byte order mark for a part of the passphrase.
PASSPHRASE = "\ufeffthe passphrase of a throw-away cluster\n"
PASSPHRASE_OPTION = "--passphrase-file /run/passphrase"
POLL_SECONDS = 0.2
REQUEST_TIMEOUT_SECONDS = 30


def fix_date(binary: Path) -> None:
    if os.uname().machine == "x86_64":
        clock.make_shiftable(binary)
    else:
        print("test compatibility ... ignored in part: a fixed date needs x86_64, so the boards have the true one")


class Node(Board):
    def __init__(self, lab: Lab, number: int, role: str, cleanup: ExitStack) -> None:
        super().__init__(lab, number, role, cleanup)
        self.binary = lab.binary
        self.card.format()

    def node_command(self) -> str:
        return f"{self.binary} up --node-name {self.name} --cgroup-root {self.cgroup} {self.options}"

    def start(self, setup: str = "true") -> None:
        """Boots the board. `setup` is a command that runs on it before the node."""

        def prepare() -> None:
            shutil.copy(images.find_program("busybox"), self.root / "run/busybox")
            (self.root / "run/passphrase").write_text(PASSPHRASE)
            (self.root / "run/channel").symlink_to(self.lab.work / "channel")
            self.run(setup)

        self.switch_on(prepare)

    def shut_down(self) -> None:
        """Lets the node end in order, and switches the board off."""
        pid = self.node_pid()
        supervisor = self.run(f"ps -o ppid= {pid}").strip()
        self.run(f"kill {supervisor} {pid}")
        eventually(lambda: require(not (self.root / "proc" / pid).exists(), "the node runs"), pause=POLL_SECONDS)

        self.run("sync --file-system /var/lib")
        self.switch_off()

    def follow_channel(self, fixture: Fixture) -> None:
        self.options += f" --release-channel /run/channel --release-key {fixture.channel_key.read_text()}"

    def connect(self, pki: Path | None = None) -> Api:
        """Waits for the API, and signs in with the administrator's certificate in `pki`."""

        def attempt() -> Api:
            api = Api(self, admin_tls(pki or self.data / "pki"), REQUEST_TIMEOUT_SECONDS)
            api.request("GET", "/readyz")
            return api

        return eventually(attempt, pause=POLL_SECONDS)

    def in_pod(self, app: str, script: str) -> str:
        """Waits until the script succeeds in the pod of `app`, and returns its output."""
        api = self.connect()

        def attempt() -> str:
            pods = list(api.by_name(f"{CORE}/pods?labelSelector=app%3D{app}"))
            require(len(pods) == 1, f"{app} has the pods {pods}")
            return self.coracle(f"exec {pods[0]} -- /bin/sh -ec '{script}'")

        return eventually(attempt, pause=0.5)


def set_date(date: datetime, *nodes: Node) -> None:
    minutes = round((date.timestamp() - time.time()) / 60)
    for node in nodes:
        node.clock.set(f"{minutes:+}m")
