"""The clients and meters that run beside every load of the full cluster."""

import threading
import time
from contextlib import ExitStack
from functools import partial

import traffic
from checks import eventually, require
from cluster import Cluster
from meters import MemoryMeter, WaitMeter
from operators import RENEW_DEADLINE_SECONDS, RETRY_SECONDS, Operator

OPERATORS = 9
HOST = "web.test"
TRAFFIC_INTERVAL_SECONDS = 0.1


class Observers:
    def __init__(self, cluster: Cluster, custom_resources: list[str], cleanup: ExitStack) -> None:
        stopped = threading.Event()
        cleanup.callback(stopped.set)

        traffic.expose(cluster.api(), HOST, {})
        self.visitors = []
        self.resolvers = []
        for server in cluster.servers:
            visit = partial(traffic.visit, server, {"Host": HOST})
            resolve = traffic.Resolver(cluster.api(), server).resolve
            self.visitors.append(WaitMeter(f"the ingress of {server.name}", visit, TRAFFIC_INTERVAL_SECONDS, stopped))
            self.resolvers.append(WaitMeter(f"DNS on {server.name}", resolve, TRAFFIC_INTERVAL_SECONDS, stopped))

        self.operators = []
        for number in range(OPERATORS):
            self.operators.append(Operator(cluster, number, custom_resources, stopped))
            # Staggered renewals also catch short outages.
            time.sleep(RETRY_SECONDS / OPERATORS)

        self.informers = [informer for operator in self.operators for informer in operator.informers]
        self.renewals = [operator.renewals for operator in self.operators]
        self.memory = MemoryMeter(cluster.servers, stopped)
        self._meters = self.renewals + self.visitors + self.resolvers

    def reset(self) -> None:
        self.memory.peak_mebibytes = 0
        for meter in self._meters:
            meter.reset()
        for informer in self.informers:
            informer.ended = 0
            informer.expired = 0

    def lost_leases(self) -> int:
        return sum(meter.longest() > RENEW_DEADLINE_SECONDS for meter in self.renewals)

    def wait_until_served(self, seconds: float) -> None:
        """Waits until each client has had a new answer, and all watches are open."""
        start = time.monotonic()

        def check() -> None:
            for meter in self._meters:
                require(meter.last_success > start, f"{meter.name} is unavailable")
            for informer in self.informers:
                require(informer.is_watching, f"{informer.path} is not watched")

        eventually(check, seconds, pause=0.3)
