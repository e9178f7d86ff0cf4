"""The census counts what a cluster holds. It knows no feature, so it also finds leaks that nobody expects."""

import json
import os
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import cgroups
from api import Api
from board import Board
from checks import eventually, log
from cluster import Cluster
from workload import RECORD_LABEL

Census = Counter[str]
Tolerances = dict[str, int]

# The first match counts. The stores are apart, because they fill and shrink in cycles.
DIRECTORIES = {
    "var/lib/coracle/store": "store",
    "var/lib/coracle/replica": "store",
    "var/lib": "data",
    "var/log": "run",
    "dev/shm": "run",
    "run": "run",
}
NETWORK_LISTS = {
    "links": "ip -oneline link",
    "addresses": "ip -oneline address",
    "routes": "sh -ec 'ip -oneline route show table all; ip rule'",
}
TREND_FIGURES = ("anonymous KiB: nodes", "store: KiB", "descriptors")
SAMPLE_PAUSE_SECONDS = 3
# A node returns free memory every 30 s.
SETTLE_SECONDS_MAX = 75


def walk(directory: Path, skipped: set[Path]) -> Iterator[tuple[Path, int]]:
    """The files and directories below `directory`, with their bytes on the disk."""
    for parent, directories, files in os.walk(directory):
        directories[:] = [name for name in directories if Path(parent, name) not in skipped]
        for name in directories + files:
            with suppress(FileNotFoundError):
                path = Path(parent, name)
                yield path, path.lstat().st_blocks * 512


def count_files(board: Board, inventory: list[str]) -> Census:
    counts = Census()
    tops = {board.root / directory for directory in DIRECTORIES}
    for directory, label in DIRECTORIES.items():
        for path, size in walk(board.root / directory, tops):
            counts[f"{label}: files"] += 1
            counts[f"{label}: KiB"] += size // 1024
            inventory.append(f"{board.name} file /{path.relative_to(board.root)} {size}")
    return counts


def count_processes(board: Board, inventory: list[str]) -> Census:
    counts = Census()
    mounts = {}
    node = board.node_pid()

    for process in board.root.glob("proc/[0-9]*"):
        # It may end meanwhile. A zombie counts as a process, and has nothing else.
        with suppress(FileNotFoundError, ProcessLookupError):
            status = dict(re.findall(r"(\w+):\s*(\S+)", (process / "status").read_text()))
            descriptors = len(list((process / "fd").iterdir()))
            anonymous = int(status.get("RssAnon", 0)) + int(status.get("VmSwap", 0))
            counts["processes"] += 1
            counts["threads"] += int(status["Threads"])
            counts["descriptors"] += descriptors
            counts[f"anonymous KiB: {'nodes' if process.name == node else 'others'}"] += anonymous

            command = " ".join((process / "cmdline").read_text().replace("\0", " ").split())[:110] or status["Name"]
            inventory.append(f"{board.name} process {command}: {descriptors} descriptors, {anonymous} KiB")

            namespace = (process / "ns/mnt").readlink()
            if namespace not in mounts:
                mounts[namespace] = (process / "mountinfo").read_text().count("\n")

    counts["mounts"] = sum(mounts.values())
    return counts


def count_in_kernel(board: Board) -> Census:
    counts = Census({label: board.run(command).count("\n") for label, command in NETWORK_LISTS.items()})
    for entry in json.loads(board.run("nft --json list ruleset"))["nftables"]:
        counts["rules and set elements"] += sum(1 + len(item.get("elem", [])) for item in entry.values())

    counts["cgroups"] = len(cgroups.find(board.cgroup))
    counts["kernel KiB"] = cgroups.kernel_bytes(board.cgroup) // 1024
    return counts


def count_objects(api: Api, inventory: list[str]) -> Census:
    """All kinds but Events, and without the test's own records."""
    counts = Census()
    groups = [f"/apis/{group['preferredVersion']['groupVersion']}" for group in api.get("/apis")["groups"]]
    for group in ["/api/v1", *groups]:
        for resource in api.get(group)["resources"]:
            # Only stored kinds can be watched.
            if "watch" in resource["verbs"] and resource["name"] != "events":
                items = api.get(f"{group}/{resource['name']}?labelSelector=!{RECORD_LABEL}")["items"]
                counts["objects"] += len(items)
                counts["objects: KiB"] += len(json.dumps(items)) // 1024
                inventory += [f"object {resource['name']}/{item['metadata']['name']}" for item in items]
    return counts


def sample(cluster: Cluster, name: str) -> list[Census]:
    """Counts the objects and each board once, and lists the files, processes and objects in the logs."""
    inventory: list[str] = []
    parts = [count_objects(cluster.api(), inventory)]
    for board in cluster.boards:
        counts = count_in_kernel(board) + count_files(board, inventory) + count_processes(board, inventory)
        log.info("census %s of %s: %s", name, board.name, dict(counts))
        parts.append(counts)

    (cluster.lab.logs / f"census-{name}.txt").write_text("\n".join(sorted(inventory)) + "\n")
    return parts


def expire_events(cluster: Cluster) -> None:
    """Deletes the Events, as the cluster would after an hour."""
    eventually(lambda: cluster.api().request("DELETE", "/api/v1/namespaces/default/events"))


def minima(cluster: Cluster, name: str, seconds: float) -> Iterator[Census]:
    """The least of each figure so far, after each sample. Work in progress adds to some samples, a leak to all."""
    expire_events(cluster)
    least = eventually(lambda: sample(cluster, name))
    yield sum(least, Census())

    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        time.sleep(SAMPLE_PAUSE_SECONDS)
        latest = eventually(lambda: sample(cluster, name))
        least = [before & now for before, now in zip(least, latest, strict=True)]
        yield sum(least, Census())


def take_baseline(cluster: Cluster, seconds: float) -> Census:
    return list(minima(cluster, "first", seconds))[-1]


def print_trend(cluster: Cluster, name: str, seconds: float) -> None:
    least = list(minima(cluster, name, seconds))[-1]
    print("; ".join(f"{figure} {least[figure]}" for figure in TREND_FIGURES))


def take_final(cluster: Cluster, baseline: Census, tolerances: Tolerances) -> Census:
    """Waits a while for the figures to return to the baseline."""
    for final in minima(cluster, "last", SETTLE_SECONDS_MAX):
        if not grown(baseline, final, tolerances):
            break
    return final


def grown(baseline: Census, final: Census, tolerances: Tolerances) -> list[str]:
    return [name for name in final if final[name] > baseline[name] + tolerances.get(name, 0)]


def report(baseline: Census, final: Census, tolerances: Tolerances) -> bool:
    """Prints both, and returns whether nothing has grown."""
    leaks = grown(baseline, final, tolerances)
    print(f"{'census of all boards':24}{'first tenth':>12}{'end':>10}{'change':>10}{'allowed':>10}")
    for name in sorted(baseline | final):
        figures = f"{baseline[name]:12}{final[name]:10}{final[name] - baseline[name]:+10}{tolerances.get(name, 0):+10}"
        print(f"{name:24}{figures}{'  GROWS' if name in leaks else ''}")

    if leaks:
        print("census-first.txt and census-last.txt in the logs list the files, processes and objects")
    return not leaks
