"""Boards that run Coracle or Kubernetes from their cards, for benches that compare them."""

import shutil
import statistics
from contextlib import ExitStack
from pathlib import Path

import images
from api import Api, admin_tls
from board import Board
from card import FAST, ORDINARY, WORN
from lab import Lab

CARDS = {"fast": FAST, "ordinary": ORDINARY, "worn": WORN}
UPSTREAM_PROGRAMS = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kube-proxy",
    "kubelet",
    "containerd",
    "containerd-shim-runc-v2",
    "runc",
]
REQUEST_SECONDS = 10
UPSTREAM_SCRIPT = Path(__file__).resolve().parents[2] / "benches/cold_start/upstream.sh"


class Contender(Board):
    """A cluster of one board."""

    label: str
    programs: dict[str, Path]
    pki: str
    kubeconfig: str

    def api(self, timeout: float = REQUEST_SECONDS) -> Api:
        return Api(self, admin_tls(self.root / self.pki), timeout)

    def copy_programs(self) -> None:
        directory = self.root / "var/lib/bin"
        directory.mkdir()
        for name, path in self.programs.items():
            shutil.copy(path, directory / name)


class Coracle(Contender):
    pki = "var/lib/coracle/pki"
    kubeconfig = "/var/lib/coracle/admin.kubeconfig"

    def __init__(self, lab: Lab, number: int, cleanup: ExitStack, binary: Path) -> None:
        super().__init__(lab, number, "server", cleanup)
        self.label = binary.name
        self.programs = {"coracle": binary}

    def node_command(self) -> str:
        return super().node_command().replace(str(self.binary), "/var/lib/bin/coracle")


class Upstream(Contender):
    label = "Kubernetes"
    pki = "var/lib/upstream/pki"
    kubeconfig = "/var/lib/upstream/kubeconfig"

    def __init__(self, lab: Lab, number: int, cleanup: ExitStack) -> None:
        super().__init__(lab, number, "server", cleanup)
        self.programs = {name: images.find_program(name) for name in UPSTREAM_PROGRAMS}

        # The image also serves for the pods' sandboxes, which run its default command.
        self.archive = lab.work / "upstream.tar"
        self.archive.write_bytes(images.archive([images.SHELL], images.shell_files(), ("/bin/sh", "-c", "sleep 9999")))

    def node_command(self) -> str:
        return f"sh {UPSTREAM_SCRIPT} {self.address} {self.cgroup} {self.archive} {images.SHELL}"


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"
