"""A light workload that records what was acknowledged: API writes through each node, Jobs, and rows on a volume."""

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from api import APPS, BATCH, CORE
from board import Board
from checks import CheckError, log
from cluster import Cluster
from manifests import IDLE, REPLICATED_CLAIM, container, controller, template

WEB_REPLICAS = 3
# Each write adds a key to a ConfigMap with this label. So all can be checked, and the lists stay short.
RECORD_LABEL = "endurance-record"
WRITES_PER_RECORD = 10
WRITES_PER_JOB = 40

# The first line ends a row that a power cut has torn.
WRITE_ROWS = """echo >> /data/rows
while read row < /proc/sys/kernel/random/uuid; do
  echo $row >> /data/rows && sync /data/rows /data && read now _ < /proc/uptime && echo $row $NODE $now >> /notes/rows
  sleep 0.5
done"""


@dataclass(frozen=True)
class Write:
    """An acknowledged write to the API or the volume."""

    key: str
    node: str
    uptime: float


def uptime() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Workload:
    def __init__(self, cluster: Cluster, cleanup: ExitStack) -> None:
        self.cluster = cluster
        self.writes: list[Write] = []
        self.failed_writes: list[str] = []
        self.jobs: set[str] = set()

        self._notes = cluster.lab.work / "notes"
        self._notes.mkdir(exist_ok=True)
        (self._notes / "rows").write_text("")
        self._deploy()

        self._creates_jobs = True
        self._stopped = threading.Event()
        for board in cluster.boards:
            writer = threading.Thread(target=self._write_through, args=(board,), daemon=True)
            writer.start()
            cleanup.callback(writer.join)
        cleanup.callback(self._stopped.set)

    def rows(self) -> list[Write]:
        lines = (self._notes / "rows").read_text().splitlines()
        return [Write(key, node, float(seconds)) for key, node, seconds in map(str.split, lines)]

    def delete_jobs(self, names: set[str]) -> None:
        self.jobs -= names
        for name in names:
            self.cluster.api().delete(f"{BATCH}/jobs/{name}")

    @contextmanager
    def without_new_jobs(self) -> Iterator[None]:
        self._creates_jobs = False
        try:
            yield
        finally:
            self._creates_jobs = True

    def _deploy(self) -> None:
        api = self.cluster.api()
        web = template("web", container("httpd -f -h /www"))
        service = {"selector": {"app": "web"}, "ports": [{"port": 80}]}
        api.ensure(f"{APPS}/deployments", controller(web, replicas=WEB_REPLICAS))
        api.ensure(f"{CORE}/services", {"metadata": {"name": "web"}, "spec": service})
        api.ensure(f"{APPS}/daemonsets", controller(template("probe", container(IDLE))))

        notes = {"name": "notes", "hostPath": {"path": str(self._notes)}}
        database = template("db", container(WRITE_ROWS, ("data", "notes")), volumes=[notes])
        claim = {"metadata": {"name": "data"}, "spec": REPLICATED_CLAIM}
        api.ensure(f"{APPS}/statefulsets", controller(database, volumeClaimTemplates=[claim]))

    def _write_through(self, board: Board) -> None:
        job = {"backoffLimit": 99, "template": template("job", container("sleep 1"), restartPolicy="Never")}
        number = board.number * WRITES_PER_JOB // len(self.cluster.boards)
        record = None

        while not self._stopped.wait(1):
            api = self.cluster.api(board)
            number += 1
            key = f"{board.name}-{number}"
            try:
                if record is None or number % WRITES_PER_RECORD == 0:
                    metadata = {"name": key, "labels": {RECORD_LABEL: ""}}
                    api.create(f"{CORE}/configmaps", {"metadata": metadata, "data": {key: ""}})
                    record = key
                else:
                    api.request("PATCH", f"{CORE}/configmaps/{record}", {"data": {key: ""}})
                self.writes.append(Write(key, board.name, uptime()))

                if number % WRITES_PER_JOB == 0 and self._creates_jobs:
                    api.create(f"{BATCH}/jobs", {"metadata": {"name": key}, "spec": job})
                    self.jobs.add(key)
            except CheckError as error:
                log.info("write failed: %s", error)
                self.failed_writes.append(str(error))
