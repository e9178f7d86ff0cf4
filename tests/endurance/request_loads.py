"""Loads in which one client repeats a request to the leader without a pause."""

import base64
import socket
import ssl
import time
import uuid
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException

import full_objects
import traffic
from accounts import Client
from api import CORE, StatusError
from checks import FAILURES, eventually, log, require
from load import Action, Context
from manifests import IDLE, container, pod

API_WORKERS = 4
INGRESS_WORKERS = 16
TIMEOUT_SECONDS = 30
BACK_OFF_SECONDS = 0.2
NO_SECRETS = "/api/v1/secrets?labelSelector=app%3Dnone"
LOG_LINES = 50_000
# The rule's cost is quadratic, and stays just below the limit for one expression.
CEL_ITEMS = 300
# A well-formed bcrypt hash of cost 10, with no known password.
HTPASSWD = "visitor:$2y$10$" + "." * 53


def hot_loop(context: Context, noun: str, request: Callable[[Client], object], workers: int = API_WORKERS) -> Action:
    def work(deadline: float) -> Counter[str]:
        outcomes: Counter[str] = Counter()
        with closing(Client(context.account, context.leader, TIMEOUT_SECONDS)) as client:
            while time.monotonic() < deadline:
                try:
                    request(client)
                    outcomes[noun] += 1
                except (*FAILURES, HTTPException) as error:
                    log.info("hot loop: %s", error)
                    outcomes[f"got {error.status}" if isinstance(error, StatusError) else "failed"] += 1
                    time.sleep(BACK_OFF_SECONDS)
        return outcomes

    def action() -> str:
        with ThreadPoolExecutor(workers) as pool:
            outcomes = sum(pool.map(work, [time.monotonic() + context.seconds] * workers), Counter[str]())

        evidence = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())
        require(outcomes[noun], f"no {noun}: {evidence}")
        return evidence

    return action


def download(client: Client, path: str) -> None:
    """Discards the response, because parsing it would delay the measuring threads."""
    with client.open("GET", path) as response:
        while response.read(2**18):
            pass


def list_by_label(context: Context) -> Action:
    return hot_loop(context, "lists", lambda client: download(client, NO_SECRETS))


def list_all(context: Context) -> Action:
    return hot_loop(context, "lists", lambda client: download(client, "/api/v1/secrets"))


def apply(context: Context) -> Action:
    def request(client: Client) -> None:
        data = {f"key{number}": "value " * 25 for number in range(200)} | {"revision": uuid.uuid4().hex}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "applied"}, "data": data}
        client.request("PATCH", f"{CORE}/configmaps/applied?fieldManager=load", body)

    return hot_loop(context, "applies", request)


def watch(context: Context) -> Action:
    def request(client: Client) -> None:
        with client.open("GET", "/api/v1/secrets?watch=true") as response:
            require(b'"ADDED"' in response.readline(), "the watch has no initial event")

    return hot_loop(context, "watches", request)


def logs(context: Context) -> Action:
    api = context.cluster.api()
    path = f"{CORE}/pods/logger-{context.leader.name}"
    api.ensure(f"{CORE}/pods", pod("logger", context.leader.name, container(f"seq {LOG_LINES}; {IDLE}")))
    context.cleanup.callback(api.delete, path)
    eventually(lambda: require(str(LOG_LINES) in api.request("GET", f"{path}/log?tailLines=1"), "the log is short"))

    return hot_loop(context, "logs", lambda client: download(client, f"{path}/log"))


def openapi(context: Context) -> Action:
    def request(client: Client) -> None:
        for document in ("v2", "v3", "v3/api/v1", "v3/apis/addon0.example.com/v1"):
            download(client, f"/openapi/{document}")

    return hot_loop(context, "reads of v2 and v3", request)


def cel(context: Context) -> Action:
    rules = [{"rule": f"self.all(a, self.all(b, a + b > -{number}))"} for number in range(1, 6)]
    spec = {"type": "array", "maxItems": CEL_ITEMS, "items": {"type": "integer"}, "x-kubernetes-validations": rules}
    full_objects.define(context.cluster.api(), "cel.example.com", "Sum", spec)

    path = "/apis/cel.example.com/v1/namespaces/default/sums?dryRun=All"
    body = {"apiVersion": "cel.example.com/v1", "kind": "Sum", "metadata": {"name": "sum"}, "spec": [1] * CEL_ITEMS}
    return hot_loop(context, "validations", lambda client: client.request("POST", path, body))


def passwords(context: Context) -> Action:
    api = context.cluster.api()
    host = "private.test"
    prefix = "nginx.ingress.kubernetes.io"
    api.ensure(full_objects.collection(0, "secrets"), {"metadata": {"name": "users"}, "stringData": {"auth": HTPASSWD}})
    traffic.expose(api, host, {f"{prefix}/auth-type": "basic", f"{prefix}/auth-secret": "users"})

    def sign_in() -> None:
        credentials = base64.b64encode(f"visitor:{uuid.uuid4()}".encode()).decode()
        traffic.visit(context.leader, {"Host": host, "Authorization": f"Basic {credentials}"}, HTTPStatus.UNAUTHORIZED)

    eventually(sign_in, seconds=20)
    return hot_loop(context, "wrong passwords", lambda _: sign_in(), INGRESS_WORKERS)


def handshakes(context: Context) -> Action:
    # The ingress has a self-signed certificate.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE

    def connect() -> None:
        with socket.create_connection((context.leader.address, 443), TIMEOUT_SECONDS) as connection:
            tls.wrap_socket(connection, server_hostname="web.test").close()

    return hot_loop(context, "handshakes", lambda _: connect(), INGRESS_WORKERS)
