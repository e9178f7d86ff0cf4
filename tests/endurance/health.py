"""Judges whether the workload runs as it should, and has lost nothing."""

import re

from api import BATCH, CORE, Json, is_ready
from checks import eventually, require
from cluster import Cluster
from workload import RECORD_LABEL, WEB_REPLICAS, Workload

ACTIVE_PODS = "labelSelector=app+in+(db,probe,web)&fieldSelector=status.phase!=Failed,status.phase!=Succeeded"


def check(workload: Workload, jobs: set[str]) -> None:
    """Raises the first thing that is wrong; cheap checks come first. `jobs` must have completed."""
    cluster = workload.cluster
    rows_before = len(workload.rows())

    check_nodes(cluster)
    pods = cluster.api().by_name(f"{CORE}/pods?{ACTIVE_PODS}")
    check_pods(cluster, pods)
    check_jobs(cluster, jobs)
    check_copies(cluster)
    check_voters(cluster)
    check_containers(cluster, pods)
    check_network(cluster, pods)
    check_writes(workload)
    check_rows(workload, rows_before)

    # Everything works, so any alarm is a false one.
    for server in cluster.servers:
        alarms = cluster.alarms(server)
        require(not alarms, f"all works, but {server.name} says {alarms}")

    # A copy may have fallen behind meanwhile, and the next fault may destroy the other one.
    check_copies(cluster)


def check_nodes(cluster: Cluster) -> None:
    nodes = cluster.api().by_name("/api/v1/nodes")
    for board in cluster.boards:
        node = nodes.get(board.name, {})
        require(is_ready(node), f"{board.name} is not Ready")

        addresses = [entry["address"] for entry in node["status"]["addresses"]]
        require(board.address in addresses, f"{board.name} shows an old address")

        taints = node["spec"].get("taints")
        require(not taints, f"{board.name} has taints: {taints}")


def check_pods(cluster: Cluster, pods: dict[str, Json]) -> None:
    for name, pod in pods.items():
        node = pod["spec"].get("nodeName")
        require(is_ready(pod), f"{name} on {node} is not Ready")
        require("deletionTimestamp" not in pod["metadata"], f"{name} on {node} is terminating")

    apps = sorted(pod["metadata"]["labels"]["app"] for pod in pods.values())
    require(apps == ["db"] + ["probe"] * len(cluster.boards) + ["web"] * WEB_REPLICAS, f"the pods are {list(pods)}")


def check_jobs(cluster: Cluster, jobs: set[str]) -> None:
    done = {name for name, job in cluster.api().by_name(f"{BATCH}/jobs").items() if job["status"].get("succeeded")}
    require(jobs <= done, f"Jobs have not completed: {jobs - done}")


def check_voters(cluster: Cluster) -> None:
    table = cluster.admin.coracle("node ls")
    require(len(re.findall(r"\b(leader|voter)\b", table)) == len(cluster.servers), f"a voter is missing:\n{table}")


def check_copies(cluster: Cluster) -> None:
    table = cluster.admin.coracle("volume ls")
    require(" 2/2 " in table, f"the volume lacks a copy:\n{table}")


def check_containers(cluster: Cluster, pods: dict[str, Json]) -> None:
    for board in cluster.boards:
        environments = board.run("sh -c 'cat /proc/[0-9]*/environ'", check=False)
        running = set(re.findall(r"HOSTNAME=((?:db|web|probe)-[-\w]+)", environments))
        listed = {name for name, pod in pods.items() if pod["spec"]["nodeName"] == board.name}
        require(running == listed, f"{board.name} runs {running}, but the API lists {listed}")


def check_network(cluster: Cluster, pods: dict[str, Json]) -> None:
    """A pod on each node must reach the Service by its name, and each of its pods."""
    hosts = ["web"] * WEB_REPLICAS + [pod["status"]["podIP"] for name, pod in pods.items() if name.startswith("web")]
    script = f"for host in {' '.join(hosts)}; do timeout 3 wget -qO- $host; done"
    for name, pod in pods.items():
        if name.startswith("probe"):
            cluster.admin.coracle(f"exec {name} -- /bin/sh -ec '{script}' # on {pod['spec']['nodeName']}")


def check_writes(workload: Workload) -> None:
    """Each node must take a write, and serve all that were acknowledged."""
    written = {write.key for write in workload.writes}
    for board in workload.cluster.boards:
        api = workload.cluster.api(board)
        api.create(f"{CORE}/configmaps", {"metadata": {"generateName": "check-", "labels": {RECORD_LABEL: ""}}})

        records = api.get(f"{CORE}/configmaps")["items"]
        lost = written - {key for record in records for key in record.get("data", {})}
        require(not lost, f"LOST {len(lost)} writes on {board.name}: {sorted(lost)[:9]}")


def check_rows(workload: Workload, rows_before: int) -> None:
    synced = {row.key for row in workload.rows()}
    lost = synced - set(workload.cluster.admin.coracle("exec db-0 -- /bin/sh -c 'cat /data/rows'").split())
    require(not lost, f"LOST {len(lost)} of {len(synced)} synced rows")

    eventually(lambda: require(len(workload.rows()) > rows_before, "the volume takes no writes"), 2, 0.2)
