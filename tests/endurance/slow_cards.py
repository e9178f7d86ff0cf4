"""On slow cards, all nodes pull a large image while a pod on each writes as much. The cluster must stay calm."""

import itertools
import random
import time
from contextlib import ExitStack

import health
import images
from api import CORE
from card import ORDINARY
from checks import CheckError, eventually, log, require
from cluster import Cluster
from lab import Lab
from manifests import container, pod
from registry import Registry
from workload import Workload, Write, uptime

FILE_BYTES = 15_000
FILES_PER_DIRECTORY = 100
API_PAUSE_SECONDS_MAX = 5
LOAD_SECONDS_MAX = 900
POLL_SECONDS = 3


def large_files(megabytes: int) -> images.Files:
    rng = random.Random(0)
    numbers = range(megabytes * 1_000_000 // FILE_BYTES)
    return {f"files/{number // FILES_PER_DIRECTORY}/{number}": rng.randbytes(FILE_BYTES) for number in numbers}


def start_load(cluster: Cluster, image: str, megabytes: int) -> set[str]:
    """Creates the pods that pull and write, and returns their names."""
    containers = {
        "pull": container("true", image=image),
        "write": container(f"dd if=/dev/zero of=/scratch/large bs=1000000 count={megabytes} conv=fsync", ("scratch",)),
    }
    volumes = [{"name": "scratch", "emptyDir": {}}]

    names = set()
    for app, board in itertools.product(containers, cluster.boards):
        manifest = pod(app, board.name, containers[app], restartPolicy="Never", volumes=volumes)
        names.add(cluster.api().create(f"{CORE}/pods", manifest)["metadata"]["name"])
    return names


def watch_load(cluster: Cluster, running: set[str], start: float) -> set[str]:
    """Waits for the pods and their images, removes pods that succeed from `running`, and returns the alarms."""
    alarms: set[str] = set()
    servers = itertools.cycle(cluster.servers)
    while uptime() - start < LOAD_SECONDS_MAX:
        if not running and not any(board.has_unsynced_images() for board in cluster.boards):
            break

        time.sleep(POLL_SECONDS)
        for alarm in set(cluster.alarms(next(servers))) - alarms:
            print(f"{uptime() - start:4.0f} s: alarm: {alarm}")
            alarms.add(alarm)

        try:
            pods = cluster.api().by_name(f"{CORE}/pods?labelSelector=app+in+(pull,write)")
        except CheckError as error:
            log.info("read failed: %s", error)
            continue

        for name in sorted(running):
            require(name in pods, f"{name} was deleted")
            status = pods[name]["status"]
            require(status["phase"] != "Failed", f"{name} has failed: {status}")
            if status["phase"] == "Succeeded":
                print(f"{uptime() - start:4.0f} s: {name} is done")
                running.remove(name)
    return alarms


def longest_pause(writes: list[Write], start: float, end: float) -> float:
    times = sorted(write.uptime for write in writes if start < write.uptime < end)
    return max(later - earlier for earlier, later in itertools.pairwise([start, *times, end]))


def run(lab: Lab, megabytes: int) -> bool:
    image = Registry(lab).publish("large", images.shell_files() | large_files(megabytes))
    with ExitStack() as cleanup:
        cluster = Cluster(lab, cleanup, request_timeout=60)
        cluster.start("--fast-failover")
        workload = Workload(cluster, cleanup)
        cleanup.callback(cluster.log_state)
        eventually(lambda: health.check(workload, set()))

        cluster.set_speed(ORDINARY)
        term = cluster.term()
        begun = cluster.elections_begun()
        written = {board: board.card.bytes_written() for board in cluster.boards}
        workload.failed_writes.clear()
        log.info("the load begins")

        start = uptime()
        running = start_load(cluster, image, megabytes)
        alarms = watch_load(cluster, running, start)
        end = uptime()

        for board in cluster.boards:
            rate = (board.card.bytes_written() - written[board]) / (end - start)
            pause = longest_pause([write for write in workload.writes if write.node == board.name], start, end)
            print(f"{board.name}: its card wrote {rate / 1e6:.1f} MB/s; {pause:.1f} s without an API write through it")
            require(rate < ORDINARY.bytes * 1.1, "the card's limit has no effect")

        counts = {
            "new terms": eventually(cluster.term) - term,
            "elections begun": cluster.elections_begun() - begun,
            "alarms": len(alarms),
            "failed writes": len(workload.failed_writes),
            "unfinished pods": len(running),
        }
        api_pause = longest_pause(workload.writes, start, end)
        print(", ".join(f"{name}: {count}" for name, count in counts.items()))
        print(f"longest time without an API write: {api_pause:.1f} s (at most {API_PAUSE_SECONDS_MAX})")
        print(f"longest time without a synced row: {longest_pause(workload.rows(), start, end):.1f} s")

        jobs = set(workload.jobs)
        eventually(lambda: health.check(workload, jobs))
        return not any(counts.values()) and api_pause <= API_PAUSE_SECONDS_MAX
