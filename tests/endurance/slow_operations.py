"""Operations that take seconds. Each checks that it has had its effect."""

import json
from contextlib import ExitStack

import images
import registry
from board import Board
from checks import eventually, require, shell
from cluster import Cluster
from manifests import IDLE, container, controller, template
from residents import CLAIM

RESTIC_IMAGE = "test.local/restic:1"
SHOP_IMAGE = f"{registry.HOST}/shop:1"


class SlowOperations:
    def __init__(self, cluster: Cluster, cleanup: ExitStack) -> None:
        """Prepares the files that the cluster needs at its start."""
        self.cluster = cluster
        self._work = cluster.lab.work
        # A restart hides a node's leaks, so another board than those of the census comes and goes.
        self._visitor = Board(cluster.lab, len(cluster.boards) + 1, "agent", cleanup)

        restic = images.archive([RESTIC_IMAGE], images.shell_files() | images.program_files("restic"))
        (self._work / "images/restic.tar").write_bytes(restic)
        (self._work / "shop.tar").write_bytes(images.archive([SHOP_IMAGE], images.shell_files() | {"shop": b""}))
        (self._work / "password").write_text("password\n")
        for name in ("manifests", "repository"):
            (self._work / name).mkdir()

        key = shell(f"{cluster.lab.binary} release keygen {self._work}/key").strip()
        self.server_options = f"--release-channel {self._work}/channel --release-key {key} --release-interval 1"

    def add_visitor(self) -> None:
        self.cluster.install(self._visitor)
        eventually(lambda: self.cluster.admin.coracle(f"cordon {self._visitor.name}"))

    def reconnect_node(self, number: int) -> None:
        """The visitor's process ends in an orderly way, or its board loses power."""
        visitor = self._visitor
        before = (visitor.root, visitor.node_pid())
        if number % 2:
            visitor.signal_node("TERM")
        else:
            visitor.switch_off()
            visitor.switch_on()
        eventually(lambda: require((visitor.root, visitor.node_pid()) != before, "the node has not restarted"))

        def reach_from_all_servers() -> None:
            for server in self.cluster.servers:
                self.cluster.api(server).request("GET", f"/api/v1/nodes/{visitor.name}/proxy/healthz")

        eventually(reach_from_all_servers)

    def save_snapshot(self, number: int) -> None:
        file = self._work / "snapshot"
        self.cluster.servers[number % len(self.cluster.servers)].coracle(f"snapshot save {file}")
        file.unlink()

    def back_up_volume(self, _number: int) -> None:
        place = f"--repository {self._work}/repository --password-file {self._work}/password"
        self.cluster.admin.coracle(f"volume backup {CLAIM} {place} --same-disk --image {RESTIC_IMAGE}")

    def release(self, number: int) -> None:
        """Each release replaces a Deployment's pod."""
        work = self._work
        pod = template("shop", container(f"echo {number}; {IDLE}", image=SHOP_IMAGE), nodeName=self.cluster.agent.name)
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment"} | controller(pod)
        (work / "manifests/shop.json").write_text(json.dumps(deployment))

        follower = self.cluster.servers[0]
        channel = f"--channel {work}/channel --key {work}/key"
        follower.coracle(f"release build {work}/manifests {channel} --image {work}/shop.tar --stable-for 1")
        line = f"release {number + 1} is ready"
        eventually(lambda: require(line.encode() in follower.log.read_bytes(), f"no log line says: {line}"))

    def elect(self, _number: int) -> None:
        """Freezes the leader until another server leads. Unlike a restart, this keeps what the process has leaked."""
        cluster = self.cluster
        leader = eventually(cluster.leader)
        follower = next(server for server in cluster.servers if server is not leader)

        leader.signal_node("STOP")
        try:
            eventually(lambda: require(cluster.leader(follower) is not leader, "no other server leads"), pause=0.3)
        finally:
            leader.signal_node("CONT")

        def require_agreement() -> None:
            require(len({cluster.leader(server) for server in cluster.servers}) == 1, "the servers disagree")

        eventually(require_agreement, pause=0.3)
