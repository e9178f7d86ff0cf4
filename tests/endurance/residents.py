"""The long-lived pods of the census. Their nodes probe them and renew their tokens by themselves."""

import re
from collections import Counter
from contextlib import suppress
from pathlib import Path

import probe_server
from api import APPS, CORE, Json, is_ready
from board import Board
from checks import CheckError, eventually, require
from cluster import Cluster
from manifests import IDLE, REPLICATED_CLAIM, container, controller, pod, template

PROBES: dict[str, Json] = {
    "exec": {"exec": {"command": ["/bin/sh", "-c", "true"]}},
    "http": {"httpGet": {"port": probe_server.PORT}},
    "tcp": {"tcpSocket": {"port": probe_server.PORT}},
    "grpc": {"grpc": {"port": probe_server.PORT}},
}
FAILING_PROBES: dict[str, Json] = {
    "hangs": {"exec": {"command": ["/bin/sh", "-c", "exec sleep 9999999"]}},
    "missing": {"exec": {"command": ["/missing"]}},
    "refused": {"httpGet": {"port": 1}},
}
# The least that the API allows. A node renews them after eight minutes.
TOKEN_SECONDS = 600
CLAIM = "data-store-0"


def probed_pod(board: Board, containers_per_kind: int) -> Json:
    containers = []
    for kind, action in PROBES.items():
        probe = action | {"periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1000}
        # An exec probe costs far more processor time than the others.
        for number in range(1 if kind == "exec" else containers_per_kind):
            containers.append(container(IDLE, name=f"{kind}-{number}", readinessProbe=probe, livenessProbe=probe))

    echo = container("echo started; exec cat", stdin=True)
    return pod("probed", board.name, echo, *containers)


def failing_pod(board: Board, **spec: object) -> Json:
    containers = [
        container(IDLE, name=name, readinessProbe=action | {"periodSeconds": 7, "timeoutSeconds": 1})
        for name, action in FAILING_PROBES.items()
    ]
    return pod("failing", board.name, *containers, **spec)


def token_pod(board: Board, count: int) -> Json:
    tokens = [{"path": f"token-{n}", "audience": f"app-{n}", "expirationSeconds": TOKEN_SECONDS} for n in range(count)]
    volume = {"name": "tokens", "projected": {"sources": [{"serviceAccountToken": token} for token in tokens]}}
    return pod("tokens", board.name, container(IDLE, ("tokens",)), volumes=[volume])


def find_process(board: Board, app: str) -> Path:
    """The directory in /proc of the oldest process of the pod APP-NODE."""
    for process in sorted(board.root.glob("proc/[0-9]*"), key=lambda path: int(path.name)):
        with suppress(FileNotFoundError, ProcessLookupError):
            if f"HOSTNAME={app}-{board.name}\0".encode() in (process / "environ").read_bytes():
                return process
    raise CheckError(f"{app}-{board.name} does not run")


class Residents:
    def __init__(self, cluster: Cluster, containers_per_kind: int, tokens_per_node: int) -> None:
        self.cluster = cluster
        self._tokens: dict[Path, bytes] = {}
        self._renewals = 0

        self._create(containers_per_kind, tokens_per_node)
        eventually(self._require_running)
        for board in cluster.boards:
            probe_server.start(find_process(board, "probed") / "ns/net")
        eventually(self.require_probes_pass)
        self.token_renewals()

    def _create(self, containers_per_kind: int, tokens_per_node: int) -> None:
        api = self.cluster.api()
        api.ensure("/apis/node.k8s.io/v1/runtimeclasses", {"metadata": {"name": "runc"}, "handler": "runc"})
        pods = [failing_pod(self.cluster.admin), failing_pod(self.cluster.agent, runtimeClassName="runc")]

        hooks = {"postStart": PROBES["exec"], "preStop": PROBES["exec"]}
        for board in self.cluster.boards:
            pods.append(probed_pod(board, containers_per_kind))
            pods.append(token_pod(board, tokens_per_node))
            pods.append(pod("restarted", board.name, container(IDLE, lifecycle=hooks)))
            pods.append(pod("pulling", board.name, container(IDLE)))
        for manifest in pods:
            api.ensure(f"{CORE}/pods", manifest)

        store = template("store", container(f"date > /data/file; {IDLE}", ("data",)))
        claim = {"metadata": {"name": "data"}, "spec": REPLICATED_CLAIM}
        api.ensure(f"{APPS}/statefulsets", controller(store, volumeClaimTemplates=[claim]))

    def _require_running(self) -> None:
        pods = self.cluster.api().by_name(f"{CORE}/pods")
        require("store-0" in pods, "store-0 is missing")
        for name, item in pods.items():
            require(item["status"]["phase"] == "Running", f"{name} does not run")

    def require_probes_pass(self) -> None:
        for board in self.cluster.boards:
            name = f"probed-{board.name}"
            item = self.cluster.api().get(f"{CORE}/pods/{name}")
            require(is_ready(item), f"{name} is not Ready")
            # A restart would remove what the container has leaked.
            restarts = sum(status["restartCount"] for status in item["status"]["containerStatuses"])
            require(restarts == 0, f"{name} has restarted")

    def probes(self) -> Counter[str]:
        """The successful probes of each kind, as the nodes count them."""
        counts: Counter[str] = Counter()
        series = r'^prober_probe_total\{container="(\w+)-\d+".*result="successful".*\} (\d+)$'
        for board in self.cluster.boards:
            metrics = self.cluster.api().request("GET", f"/api/v1/nodes/{board.name}/proxy/metrics/probes")
            for kind, count in re.findall(series, metrics, re.MULTILINE):
                counts[f"{kind} probes"] += int(count)
        require(len(counts) == len(PROBES), f"a kind of probe has never passed: {counts}")
        return counts

    def token_renewals(self) -> int:
        """How many changes of the pods' tokens the calls so far have seen."""
        for board in self.cluster.boards:
            for path in find_process(board, "tokens").glob("root/tokens/token-*"):
                token = path.read_bytes()
                self._renewals += self._tokens.get(path, token) != token
                self._tokens[path] = token
        return self._renewals
