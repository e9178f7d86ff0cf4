"""Runs cases on containerd and on Coracle, each on a board of its own."""

from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

import cri
import registry
from api import CORE, Json
from board import Board
from cases import Case
from checks import eventually, require
from cluster import Cluster
from lab import Lab

# All paths are on the board's own mounts.
CONTAINERD_CONFIG = """
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.nri.v1.nri"]
disable = true
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause_image}"
disable_apparmor = true
restrict_oom_score_adj = true
enable_cdi = false
cni = {{conf_dir = "/run/cni/conf", bin_dir = "/run/cni/bin"}}
registry.config_path = "/run/registries"
"""
HOST_NETWORK = {1: 2, 2: 1}  # NamespaceOption: the node's network, and the container's own PIDs.


@dataclass
class Outcome:
    refusal: str = ""
    facts: dict[tuple[str, str], str] = field(default_factory=dict)  # By subject and property.

    @staticmethod
    def parse(output: str) -> "Outcome":
        require(output.endswith("\nend\n"), f"the probe has not finished: {output[-200:]}")
        rows = (line.split(" ") for line in output.splitlines()[:-1] if line)
        return Outcome(facts={(subject, name): value for subject, name, value in rows})


class Containerd(Board):
    def __init__(self, lab: Lab, cleanup: ExitStack, pause_image: str) -> None:
        super().__init__(lab, 2, "containerd", cleanup)
        self.card.format()
        self.switch_on(partial(self._configure, pause_image))
        eventually(partial(self._pull, pause_image), pause=0.2)

        # PodSandboxConfig: metadata, log directory, and Linux with the parent cgroup and the security context.
        self._pod = {
            1: {1: "pod", 2: "pod", 3: "default"},
            3: "/var/log",
            8: {1: f"/{self.cgroup}", 2: {1: HOST_NETWORK}},
        }
        self._pod_id = self._call("RuntimeService/RunPodSandbox", {1: self._pod})

    def node_command(self) -> str:
        return "containerd --config /run/containerd.toml"

    def _configure(self, pause_image: str) -> None:
        (self.root / "run/containerd.toml").write_text(CONTAINERD_CONFIG.format(pause_image=pause_image))
        hosts = self.root / "run/registries" / registry.HOST / "hosts.toml"
        hosts.parent.mkdir(parents=True)
        hosts.write_text(f'[host."https://{registry.HOST}"]\nskip_verify = true\n')

    def _call(self, method: str, request: cri.Message) -> str:
        return cri.call(self.root / "run/containerd/containerd.sock", method, request)

    def _pull(self, image: str) -> None:
        self._call("ImageService/PullImage", {1: {1: image}})

    def outcome(self, case: Case) -> Outcome:
        try:
            self._pull(case.container["image"])
            container = self._call(
                "RuntimeService/CreateContainer", {1: self._pod_id, 2: cri_config(case), 3: self._pod}
            )
            self._call("RuntimeService/StartContainer", {1: container})
        except cri.RefusalError as error:
            return Outcome(str(error))
        return eventually(partial(self._read_log, case), pause=0.02)

    def _read_log(self, case: Case) -> Outcome:
        lines = (self.root / "var/log" / case.name).read_text().splitlines(keepends=True)
        return Outcome.parse("".join(line.partition(" F ")[2] for line in lines))


def cri_config(case: Case) -> cri.Message:
    """A ContainerConfig. It names a user only if the pod does."""
    container = case.container
    numbers = {"runAsUser": 5, "runAsGroup": 12}
    user = {numbers[name]: {1: value} for name, value in container.get("securityContext", {}).items()}
    return {
        1: {1: case.name},
        2: {1: container["image"]},
        3: container.get("command", []),
        4: container.get("args", []),
        5: container.get("workingDir", ""),
        6: [{1: variable["name"], 2: variable["value"]} for variable in container.get("env", [])],
        11: case.name,  # The log's path.
        15: {2: {3: HOST_NETWORK, **user}},  # Linux, with the security context.
    }


class Coracle:
    def __init__(self, lab: Lab, cleanup: ExitStack) -> None:
        cluster = Cluster(lab, cleanup, request_timeout=60, servers=1, agents=0)
        cluster.start()
        self._api = cluster.api()

    def start(self, case: Case) -> None:
        spec = {
            "containers": [{"name": "probe", **case.container}],
            "restartPolicy": "Never",
            "hostNetwork": True,
            "automountServiceAccountToken": False,
        }
        self._api.ensure(f"{CORE}/pods", {"metadata": {"name": case.name}, "spec": spec})

    def outcome(self, case: Case) -> Outcome:
        pod = f"{CORE}/pods/{case.name}"
        state = eventually(partial(self._final_state, pod), pause=0.1)
        if state["reason"] == "Completed":
            outcome = Outcome.parse(self._api.request("GET", f"{pod}/log"))
        else:
            outcome = Outcome(f"{state['reason']}: {state.get('message')}")
        self._api.delete(pod)
        return outcome

    def _final_state(self, pod: str) -> Json:
        statuses = self._api.get(pod)["status"].get("containerStatuses")
        require(statuses, f"{pod} has no status")
        (state,) = statuses[0]["state"].values()
        require(state.get("reason") not in (None, "ContainerCreating"), f"{pod} has not finished")
        return dict(state)
