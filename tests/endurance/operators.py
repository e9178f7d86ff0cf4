"""Imitated operators. Each holds a Lease, and lists and watches through one server as client-go does."""

import json
import random
import threading
from datetime import UTC, datetime
from http import HTTPStatus

from accounts import Account, Client
from api import Json, StatusError
from checks import CheckError, log
from cluster import Cluster
from meters import WaitMeter

# Accounts of kube-system renew their Leases at the priority level `leader-election`.
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
# client-go's defaults.
LEASE_SECONDS = 15
RENEW_DEADLINE_SECONDS = 10
RETRY_SECONDS = 2

WATCH_SECONDS = 7200
CUSTOM_WATCHES = 31
RESOURCES = [
    *(f"/api/v1/{plural}" for plural in ("pods", "services", "configmaps", "namespaces", "nodes")),
    "/apis/apps/v1/deployments",
    "/apis/networking.k8s.io/v1/ingresses",
]
# The operators without a selector ask only for metadata.
SECRET_SELECTORS = ["labelSelector=owner!%3Dhelm", "fieldSelector=type%3Dkubernetes.io/tls", ""]
METADATA = "application/json;g=meta.k8s.io;v=v1;as=PartialObjectMetadata"


class Informer:
    """Resumes a watch that has ended, and lists again after 410."""

    def __init__(self, lister: Client, watcher: Client, path: str, selector: str = "") -> None:
        self.path = f"{path}?{selector}"
        self.is_watching = False
        self.ended = 0
        self.expired = 0

        self._lister = lister
        self._watcher = watcher
        self._version = ""

    def run(self, stopped: threading.Event) -> None:
        while not stopped.wait(random.uniform(0.8, 1.6)):
            try:
                if not self._version:
                    self._version = self._lister.request("GET", self.path)["metadata"]["resourceVersion"]
                    self._lister.close()
                self._watch()
            except (CheckError, json.JSONDecodeError) as error:
                log.info("informer of %s: %s", self.path, error)
                if isinstance(error, StatusError) and error.status == HTTPStatus.GONE:
                    self.expired += 1
                    self._version = ""

            self.ended += self.is_watching
            self.is_watching = False

    def _watch(self) -> None:
        query = f"watch=true&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}&resourceVersion={self._version}"
        with self._watcher.open("GET", f"{self.path}&{query}") as response:
            self.is_watching = True
            for event in map(json.loads, response):
                item = event["object"]
                if event["type"] == "ERROR":
                    raise StatusError(item["code"], item["message"])
                self._version = item["metadata"]["resourceVersion"]


class Operator:
    def __init__(self, cluster: Cluster, number: int, custom_resources: list[str], stopped: threading.Event) -> None:
        self.name = f"operator{number}"
        self.server = cluster.servers[number % len(cluster.servers)]
        self._account = Account(cluster, "kube-system", self.name)

        spec = {"holderIdentity": self.name, "leaseDurationSeconds": LEASE_SECONDS}
        cluster.api().ensure(LEASES, {"metadata": {"name": self.name}, "spec": spec})
        self._lease: Json | None = None
        self._lease_client = Client(self._account, self.server, RENEW_DEADLINE_SECONDS / 2)
        self.renewals = WaitMeter(f"the Lease of {self.name}", self._renew, RETRY_SECONDS, stopped)

        custom = random.Random(number).sample(custom_resources, min(CUSTOM_WATCHES, len(custom_resources)))
        self.informers = [Informer(self._client(), self._client(), path) for path in RESOURCES + custom]
        self.informers.append(self._secrets_informer(SECRET_SELECTORS[number // len(cluster.servers)]))
        for informer in self.informers:
            threading.Thread(target=informer.run, args=(stopped,), daemon=True).start()

    def _client(self, accept: str = "application/json") -> Client:
        return Client(self._account, self.server, WATCH_SECONDS, accept)

    def _secrets_informer(self, selector: str) -> Informer:
        if selector:
            return Informer(self._client(), self._client(), "/api/v1/secrets", selector)
        return Informer(self._client(f"{METADATA}List"), self._client(METADATA), "/api/v1/secrets")

    def _renew(self) -> None:
        """Updates the cached Lease. If that fails, reads the Lease and tries again at once."""
        if self._lease:
            try:
                self._update(self._lease)
                return
            except CheckError as error:
                log.info("%s reads its Lease again: %s", self.name, error)
                self._lease = None
        self._update(self._lease_client.request("GET", f"{LEASES}/{self.name}"))

    def _update(self, lease: Json) -> None:
        lease["spec"]["renewTime"] = datetime.now(UTC).strftime("%FT%T.%fZ")
        self._lease = self._lease_client.request("PUT", f"{LEASES}/{self.name}", lease)
