"""Loads that are single operations or faults."""

import fcntl
import json
import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import images
import slow_boards
from api import CORE, is_ready
from board import Board
from checks import eventually, require, shell
from full_objects import collection, helm_release, namespace
from load import Action, Context
from manifests import IDLE, container, pod
from registry import Registry
from slow_cards import large_files

RELABELS = 3
# As JSON. The data has 850 kB.
LARGE_SECRET_KILOBYTES = 1150
NAMESPACE_RELEASES = 20
NAMESPACE_CONFIG_MAPS = 200
IMAGE_MEGABYTES = 100
# More than the node has blocking threads.
COMPOSE_SERVICES = 10
PAUSE_SECONDS = 2
STAMP = Path(__file__).resolve().parents[2] / "cross/stamp.py"
LATER_BUILD = "99990101000000"
UPGRADE_SECONDS = 600


def idle(_context: Context) -> Action:
    return lambda: "no load"


def relabel(context: Context) -> Action:
    secrets = collection(0, "secrets")
    release = helm_release("large", namespace(0), version=1, kilobytes=LARGE_SECRET_KILOBYTES)
    context.cluster.api().ensure(secrets, release)
    path = f"{secrets}/{release['metadata']['name']}"

    def patch() -> str:
        labels = {"modifiedAt": str(time.time_ns())}
        return context.cluster.api().request("PATCH", path, {"metadata": {"labels": labels}})

    def action() -> str:
        for _ in range(RELABELS):
            size = len(eventually(patch))
            time.sleep(1)
        return f"{RELABELS} changes of {size // 1000} kB"

    return action


def delete_namespace(context: Context) -> Action:
    api = context.cluster.api()
    path = "/api/v1/namespaces/large"
    api.ensure("/api/v1/namespaces", {"metadata": {"name": "large"}})
    for number in range(NAMESPACE_RELEASES):
        api.ensure(f"{path}/secrets", helm_release(f"chart{number}", "large", version=1, kilobytes=300))
    for number in range(NAMESPACE_CONFIG_MAPS):
        api.ensure(f"{path}/configmaps", {"metadata": {"name": f"settings{number}"}, "data": {"key": "x" * 1000}})

    def action() -> str:
        api.delete(path)
        eventually(lambda: require("large" not in api.by_name("/api/v1/namespaces"), "the namespace remains"))
        return f"{NAMESPACE_RELEASES + NAMESPACE_CONFIG_MAPS} objects deleted"

    return action


def join(context: Context) -> Action:
    """The removal retires a signing key, which gives later leaders more work."""
    cluster = context.cluster
    board = Board(cluster.lab, len(cluster.boards) + 1, "server", context.cleanup)
    slow_boards.prepare([board])

    def action() -> str:
        with slow_boards.throttled([board]):
            cluster.install(board)
            path = f"/api/v1/nodes/{board.name}"
            eventually(lambda: require(is_ready(cluster.api().get(path)), f"{board.name} is not Ready"))
            eventually(lambda: cluster.admin.coracle(f"node remove {board.name}"))
        return f"server {board.name} Ready, then removed"

    return action


def snapshot(context: Context) -> Action:
    file = context.cluster.lab.work / "snapshot"
    context.cleanup.callback(file.unlink, missing_ok=True)

    def action() -> str:
        context.leader.coracle(f"snapshot save {file}")
        return f"{file.stat().st_size / 1e6:.0f} MB saved"

    return action


def pull(context: Context) -> Action:
    registry = context.cleanup.enter_context(Registry(context.cluster.lab))
    context.cleanup.callback(registry.shutdown)
    image = registry.publish("large", images.shell_files() | large_files(IMAGE_MEGABYTES), gzip_level=1)

    api = context.cluster.api()
    path = f"{CORE}/pods/pull-{context.leader.name}"
    context.cleanup.callback(api.delete, path)

    def action() -> str:
        api.ensure(f"{CORE}/pods", pod("pull", context.leader.name, container(IDLE, image=image)))
        eventually(lambda: require(is_ready(api.get(path)), "the image is not pulled"))
        return f"an image of {IMAGE_MEGABYTES} MB runs"

    return action


def locked_claim(context: Context) -> Action:
    """Restarts a Compose project while its claim is locked, as it is while a volume is filled from an image."""
    cluster = context.cluster
    names = [f"service{number}" for number in range(COMPOSE_SERVICES)]
    service = {"image": images.SHELL, "command": ["/bin/sh", "-c", IDLE], "stop_grace_period": "1s"}
    services = {name: service | {"volumes": [f"{name}:/data"]} for name in names}
    file = cluster.lab.work / "compose.yaml"
    file.write_text(json.dumps({"name": "locked", "services": services, "volumes": dict.fromkeys(names)}))
    context.leader.coracle(f"compose -f {file} up -d")
    context.cleanup.callback(cluster.api().delete, "/api/v1/namespaces/locked")

    claims = [path.parent for server in cluster.servers for path in server.data.glob("storage/**/volumes")]
    require(claims, "the project has no claim")
    pods = "/api/v1/namespaces/locked/pods"

    def count_waiting() -> int:
        return sum(not is_ready(item) for item in cluster.api().get(pods)["items"])

    def action() -> str:
        directory = os.open(claims[0], os.O_RDONLY)
        try:
            eventually(lambda: fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB))
            eventually(lambda: cluster.api().request("DELETE", pods))
            # The pods need time to be replaced before they wait.
            time.sleep(2 * context.seconds)
            waiting = count_waiting()
        finally:
            os.close(directory)

        require(waiting, "no pod has waited for the lock")
        eventually(lambda: require(not count_waiting(), "the project has not started"))
        return f"{waiting} pods waited, then started"

    return action


def pause_leader(context: Context) -> Action:
    def action() -> str:
        context.leader.signal_node("STOP")
        try:
            time.sleep(PAUSE_SECONDS)
        finally:
            context.leader.signal_node("CONT")
        return f"{context.leader.name} paused, {eventually(context.cluster.leader).name} leads"

    return action


def restart(context: Context) -> Action:
    return replace_process(context, context.leader.restart_node)


def crash(context: Context) -> Action:
    return replace_process(context, lambda: context.leader.signal_node("KILL"))


def upgrade(context: Context) -> Action:
    """Upgrades all servers to the same code with a later stamp."""
    cluster = context.cluster
    binary = Path(shutil.copy(cluster.lab.binary, cluster.lab.work / "later"))
    context.cleanup.callback(binary.unlink)
    shell(f"CORACLE_BUILD={LATER_BUILD} {STAMP} {binary}")

    def action() -> str:
        cluster.admin.run(f"{cluster.lab.binary} upgrade --cluster --binary {binary}", timeout=UPGRADE_SECONDS)
        for server in cluster.servers:
            require(LATER_BUILD in server.run(f"{server.binary} version --client"), f"{server.name} has the old binary")
        return f"{len(cluster.servers)} servers upgraded"

    return action


def replace_process(context: Context, end: Callable[[], None]) -> Action:
    server = context.leader

    def action() -> str:
        before = server.node_pid()
        end()
        eventually(lambda: require(server.node_pid() != before, "the node has not restarted"), pause=0.2)
        eventually(lambda: context.cluster.api(server).request("GET", "/readyz"), pause=0.2)
        return f"{server.name} ready in a new process"

    return action
