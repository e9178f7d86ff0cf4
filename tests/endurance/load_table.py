"""The table of the full cluster's loads, with its budgets and the stalls that the servers have logged."""

import re

from load import Load
from observers import Observers

LEASE_BUDGET_SECONDS = 0.5
TRAFFIC_BUDGET_SECONDS = 0.2
RESTART_BUDGET_SECONDS = 1
CRASH_BUDGET_SECONDS = 2
ELECTION_BUDGET_SECONDS = 2
MEMORY_BUDGET_MEBIBYTES = 64

ROW = "{:<17}{:>10}{:>10}{:>12}{:>12}{:>6}{:>7}{:>5}{:>9}  {}"
STALL = re.compile(r"(?:held its thread|waited for a thread) for\D*(\d+(?:\.\d+)?)? ?(ms)?")
STALLS_SHOWN = 3


def print_header() -> None:
    print("Figures are measured/budget, with ! if over it. Waits are the longest, in seconds.")
    print("lost: Leases; ended: watches; 410: expired watches; MiB: the peak of a server's anonymous memory.")
    print(ROW.format("load", "elections", "Lease", "ingress", "DNS", "lost", "ended", "410", "MiB", "evidence"))


def beside(value: float, budget: float, decimals: int = 0) -> str:
    return f"{'!' if value > budget else ''}{value:.{decimals}f}/{budget}"


def print_row(name: str, load: Load, observers: Observers, elections: int, evidence: str) -> None:
    restart_budget = RESTART_BUDGET_SECONDS if load.is_planned else CRASH_BUDGET_SECONDS
    traffic_budget = restart_budget if load.restarts else TRAFFIC_BUDGET_SECONDS + load.pause_seconds
    lease_budget = ELECTION_BUDGET_SECONDS if load.elections else LEASE_BUDGET_SECONDS
    cells = [
        beside(elections, load.elections),
        beside(max(meter.longest() for meter in observers.renewals), lease_budget + load.pause_seconds, 2),
        beside(max(meter.longest() for meter in observers.visitors), traffic_budget, 2),
        beside(max(meter.longest() for meter in observers.resolvers), traffic_budget, 2),
        observers.lost_leases(),
        sum(informer.ended for informer in observers.informers),
        sum(informer.expired for informer in observers.informers),
        beside(observers.memory.peak_mebibytes, MEMORY_BUDGET_MEBIBYTES),
    ]
    print(ROW.format(name, *cells, evidence))


def print_worst_stalls(log_lines: list[str]) -> None:
    stalls = [found for line in log_lines if (found := STALL.search(line))]
    stalls.sort(key=lambda found: float(found[1] or 0) / (1000 if found[2] else 1), reverse=True)
    for stall in stalls[:STALLS_SHOWN]:
        print(f"    {stall.string}")
    if len(stalls) > STALLS_SHOWN:
        print(f"    and {len(stalls) - STALLS_SHOWN} shorter stalls")
