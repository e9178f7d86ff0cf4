"""A board that runs Docker or Coracle. Both get the same address, card and mirror."""

import json
from abc import ABC, abstractmethod
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import lan
import registry
from api import Api, admin_tls, is_ready
from board import Board
from checks import eventually, require, shell
from lab import Lab

START_ENGINE = Path(__file__).resolve().with_name("start_engine.sh")


class Engine(Board, ABC):
    def __init__(self, lab: Lab, cleanup: ExitStack) -> None:
        super().__init__(lab, 1, "server", cleanup)

    @abstractmethod
    def variables(self) -> dict[str, str]:
        """COMPOSE, and the variables that this program needs."""

    @abstractmethod
    def require_ready(self) -> None: ...

    def configure(self) -> None:
        """Runs when the card is mounted."""

    def start(self) -> None:
        lan.start(self.lab)
        self.card.format()
        self.switch_on(self.configure)
        eventually(self.require_ready, pause=0.3)

    def enter(self, directory: Path) -> list[str]:
        """The start of a command that runs on the board, in this directory."""
        return ["nsenter", f"--target={self._init_pid}", "--mount", "--net", "--pid", "env", f"--chdir={directory}"]


@dataclass(frozen=True)
class DockerInstallation:
    compose: Path
    engine_root: Path

    def compose_version(self) -> str:
        # conda-forge's build calls itself `dev`, so the name of its package's record comes first.
        for package in self.compose.parents[1].glob("conda-meta/docker-compose-*.json"):
            return package.name.split("-")[2]
        return shell(f"{self.compose} version --short").strip()


class Docker(Engine):
    """The lab's binary is Docker Compose."""

    def __init__(self, lab: Lab, cleanup: ExitStack, installation: DockerInstallation) -> None:
        super().__init__(lab, cleanup)
        self._installation = installation
        self._socket = lab.work / "docker.sock"

    def node_command(self) -> str:
        return f"""{START_ENGINE} {self._installation.engine_root} {self.lab.work} --host unix://{self._socket}
            --cgroup-parent /{self.cgroup} --registry-mirror {lan.REGISTRY_URL} --insecure-registry {registry.HOST}"""

    def variables(self) -> dict[str, str]:
        return {"COMPOSE": str(self.lab.binary), "DOCKER_HOST": f"unix://{self._socket}", "OTEL_SDK_DISABLED": "true"}

    def require_ready(self) -> None:
        self.versions()

    def versions(self) -> dict[str, str]:
        engine = json.loads(self.run(f"curl --silent --fail --unix-socket {self._socket} http://localhost/version"))
        return {"engine": engine["Version"], "compose": self._installation.compose_version()}


class Coracle(Engine):
    def configure(self) -> None:
        mirrors = {"mirrors": {"docker.io": {"endpoint": [lan.REGISTRY_URL]}}}
        self.data.mkdir()
        (self.data / "registries.yaml").write_text(json.dumps(json.loads(registry.NODE_CONFIG) | mirrors))

    def variables(self) -> dict[str, str]:
        return {"COMPOSE": f"{self.lab.binary} compose"}

    def require_ready(self) -> None:
        api = Api(self, admin_tls(self.data / "pki"), timeout=10)
        require(is_ready(api.get(f"/api/v1/nodes/{self.name}")), f"{self.name} is not Ready")
