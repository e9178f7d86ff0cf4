"""The measured tasks. Each returns its seconds, after it has checked its result."""

import json
import re
import time
from collections.abc import Callable
from functools import partial

import full_objects
from api import APPS, CORE, Api, Json, is_ready
from checks import eventually, require, shell
from contenders import Contender, Upstream
from manifests import IDLE, container, controller, template

SLOW_SECONDS = 600
HOST = "app0.test"
PODS = 30
VISITS = 2000
QUESTIONS = 10_000
LISTS = {
    "pods": "/api/v1/pods",
    "Events": "/api/v1/events",
    "definitions": full_objects.DEFINITIONS,
    "Secrets by a label that none has": "/api/v1/secrets?labelSelector=absent",
}


def timed(work: Callable[[], object]) -> float:
    start = time.monotonic()
    work()
    return time.monotonic() - start


def install_definitions(api: Api, specs: list[Json]) -> float:
    """Until each of their resources can be listed."""

    def install() -> None:
        for path in full_objects.define_all(api, specs):
            eventually(partial(api.request, "GET", path), SLOW_SECONDS, pause=0.02)

    return timed(install)


def helm_list(board: Contender) -> float:
    def run() -> None:
        releases = json.loads(board.run(f"helm list -A -o json --kubeconfig {board.kubeconfig}"))
        require(len(releases) == len(full_objects.CHART_KILOBYTES), f"Helm lists {len(releases)} releases")

    return timed(run)


def start_pods(api: Api) -> float:
    def pods() -> list[Json]:
        return list(api.get(f"{CORE}/pods?labelSelector=app%3Dmany")["items"])

    def start() -> None:
        api.ensure(f"{APPS}/deployments", controller(template("many", container(IDLE)), replicas=PODS))
        eventually(lambda: require(sum(map(is_ready, pods())) == PODS, "pods start"), SLOW_SECONDS, pause=0.2)

    seconds = timed(start)
    api.delete(f"{APPS}/deployments/many")
    eventually(lambda: require(not pods(), "pods stop"), SLOW_SECONDS)
    return seconds


def expose(board: Contender) -> None:
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "app0", "port": {"number": 80}}}}
    ingress = {"metadata": {"name": "app0"}, "spec": {"rules": [{"host": HOST, "http": {"paths": [path]}}]}}
    board.api().ensure("/apis/networking.k8s.io/v1/namespaces/default/ingresses", ingress)
    eventually(partial(visit, board, count=4))


def visit(board: Contender, count: int = VISITS) -> float:
    def run() -> None:
        report = shell(f"h2load --h1 -c 4 -n {count} -H ':authority: {HOST}' http://{board.address}/hostname")
        require(f"{count} 2xx" in report, f"the ingress has failed: {report[-600:]}")

    return timed(run)


def resolve(board: Contender) -> float:
    """Asks from the board itself, because a pod's questions are limited."""
    file = board.lab.work / "questions"
    file.write_text("app0.default.svc.cluster.local A\n" * QUESTIONS)
    server = "-s 127.0.0.1 -p 1053" if isinstance(board, Upstream) else "-s 10.43.0.10"

    report = board.run(f"dnsperf {server} -d {file} -q 16")
    require(f"NOERROR {QUESTIONS} " in report, f"DNS has failed: {report[-600:]}")
    return float(re.findall(r"Run time \(s\):\s+(\S+)", report)[0])


def repeated(board: Contender, api: Api) -> dict[str, Callable[[], float]]:
    """The tasks that leave the cluster as it was."""
    lists = {f"list of {name}": partial(timed, partial(api.request, "GET", path)) for name, path in LISTS.items()}
    return {
        "helm list -A": partial(helm_list, board),
        **lists,
        f"{PODS} pods": partial(start_pods, api),
        f"{VISITS} requests at the ingress": partial(visit, board),
        f"{QUESTIONS} DNS questions": partial(resolve, board),
    }
