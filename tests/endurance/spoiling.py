"""Spoils one field or deletes one object of working applications, and compares `status` with a real client."""

import json
import math
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

import mutations
import shop
from api import Json
from checks import CheckError, eventually, log, require
from cluster import Cluster
from lab import Lab
from network import GATEWAY
from spoiled_case import Case

AGREEMENT_PERCENT_MIN = 95
# A case has four pods and a node takes 110. The rest is for changes that add pods.
CASES_PER_NODE = 23
# `status` lists no more problems than this, and a case causes about 1.5.
PROBLEMS_MAX = 100
BATCH_CASES_MAX = 50
# A CronJob starts within a minute, and `status` gives an object up to two more.
VISITS_AFTER_SECONDS = (160, 175, 190)
STEP_SECONDS_MAX = 300
CLIENTS = 8


class TruncatedStatusError(CheckError):
    """`status` may have left problems out."""


@dataclass(frozen=True)
class Outcome:
    case: str
    complaints: list[str]  # One for each failed visit.
    problems: list[Json]

    @property
    def has_alarm(self) -> bool:
        return any(problem["severity"] == "act" for problem in self.problems)

    @property
    def agrees(self) -> bool:
        return bool(self.complaints) == self.has_alarm

    @property
    def verdicts(self) -> str:
        return verdicts(bool(self.complaints), self.has_alarm)

    def __str__(self) -> str:
        client = "works"
        if self.complaints:
            client = f"{len(self.complaints)} of {len(VISITS_AFTER_SECONDS)} visits failed: {self.complaints[-1]}"

        problems = [f"{problem['severity']} {problem['code']}: {problem['title']}" for problem in self.problems]
        return f"{self.case}\n  client: {client}\n  status: {' | '.join(problems) or 'no problem'}"


def verdicts(fails: bool, has_alarm: bool) -> str:
    return f"the client {'fails' if fails else 'works'}, and status says {'broken' if has_alarm else 'well'}"


def read_problems(cluster: Cluster) -> list[Json]:
    report = cluster.admin.coracle("status -o json", check=False)
    log.info("coracle status -o json\n%s", report)
    require(report, "status gives no answer")

    problems = list(json.loads(report)["problems"])
    if len(problems) >= PROBLEMS_MAX:
        raise TruncatedStatusError(f"status lists {len(problems)} problems, and may have left some out")
    return problems


def require_no_alarm(cluster: Cluster, cases: list[Case]) -> None:
    for problem in read_problems(cluster):
        is_alarm = problem["severity"] == "act" and any(case.is_subject_of(problem) for case in cases)
        require(not is_alarm, f"status calls a working application broken: {problem}")


def wait_for_all(cases: list[Case], check: Callable[[Case], None]) -> None:
    deadline = time.monotonic() + STEP_SECONDS_MAX
    for case in cases:
        eventually(partial(check, case), deadline - time.monotonic(), pause=2)


def spoil(cluster: Cluster, cases: list[Case]) -> None:
    groups = ("api/v1", "apis/apps/v1", "apis/batch/v1", "apis/networking.k8s.io/v1")
    enums = mutations.find_enums({group: cluster.api().get(f"/openapi/v3/{group}")["components"] for group in groups})
    require(enums, "the API describes no enumerations")

    for case in cases:
        case.draw_change(enums)
        case.remove_original()
    wait_for_all(cases, Case.require_original_removed)

    for case in cases:
        case.apply_change()
    wait_for_all(cases, Case.require_change_applied)

    for case in cases:
        case.delete_pods()


def judge(cluster: Cluster, cases: list[Case]) -> list[Outcome]:
    complaints: dict[Case, list[str]] = {case: [] for case in cases}

    def visit(case: Case) -> None:
        try:
            case.visit()
        except CheckError as error:
            complaints[case].append(str(error))

    # The times are fixed: waiting until both agree would favour `status`.
    start = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as clients:
        for seconds in VISITS_AFTER_SECONDS:
            time.sleep(max(0, start + seconds - time.monotonic()))
            list(clients.map(visit, cases))

    problems = read_problems(cluster)
    return [Outcome(str(case), complaints[case], list(filter(case.is_subject_of, problems))) for case in cases]


def run_batch(lab: Lab, seeds: range) -> list[Outcome]:
    start = time.monotonic()
    folder = lab.work / f"manifests-{seeds[0]}-{seeds[-1]}"
    folder.mkdir()

    def announce(event: str) -> None:
        print(f"seeds {seeds[0]} to {seeds[-1]}: {event} after {time.monotonic() - start:.0f} s")

    with ExitStack() as cleanup:
        nodes = max(2, math.ceil(len(seeds) / CASES_PER_NODE))
        cluster = Cluster(lab, cleanup, request_timeout=60, servers=1, agents=nodes - 1)
        cluster.start(f"--ingress --apply-dir {folder}", f"--resolv-conf {lab.work}/resolv.conf")
        cleanup.callback(cluster.log_state, ["get manifests", "get pods -A -o wide", "get events -A"])

        cases = [Case(cluster, folder, seed) for seed in seeds]
        for case in cases:
            case.deploy(cluster.boards[case.seed % nodes])
        wait_for_all(cases, Case.visit)
        eventually(lambda: require_no_alarm(cluster, cases), pause=5)
        announce("working")

        spoil(cluster, cases)
        announce("spoiled")
        return judge(cluster, cases)


def run_or_split_batch(lab: Lab, seeds: range) -> list[Outcome]:
    try:
        return run_batch(lab, seeds)
    except TruncatedStatusError as error:
        middle = len(seeds) // 2
        require(middle, str(error))
        print(f"{error}; repeating the batch in two halves")
        return run_batch(lab, seeds[:middle]) + run_batch(lab, seeds[middle:])


def run(lab: Lab, seeds: range, batch_cases: int) -> bool:
    require(seeds and batch_cases > 0, "--cases and --batch must be at least 1")
    shop.prepare(lab)
    # Nodes forward misspelt names. The lab's gateway refuses them.
    (lab.work / "resolv.conf").write_text(f"nameserver {GATEWAY}\n")

    outcomes: list[Outcome] = []
    for first in range(0, len(seeds), batch_cases):
        for outcome in run_or_split_batch(lab, seeds[first : first + batch_cases]):
            outcomes.append(outcome)
            with (lab.logs / "cases.txt").open("a") as record:
                print(outcome, file=record)
            if not outcome.agrees or len(seeds) == 1:
                print(outcome)

    counts = Counter(outcome.verdicts for outcome in outcomes)
    for label in (verdicts(fails, has_alarm) for fails in (False, True) for has_alarm in (False, True)):
        print(f"{counts[label]:4} {label}")

    percent = 100 * sum(outcome.agrees for outcome in outcomes) / len(outcomes)
    print(f"they agree in {percent:.1f} % (at least {AGREEMENT_PERCENT_MIN}); to repeat a case: --seed SEED --cases 1")
    return percent >= AGREEMENT_PERCENT_MIN
