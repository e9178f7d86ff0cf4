"""A visitor at a server's ingress, and a resolver in a pod on that server."""

import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection

from api import CORE, Api
from board import Board
from checks import eventually, require
from full_objects import collection
from lab import CLONE_NEWNET, call_libc
from manifests import IDLE, container, pod
from residents import find_process

VISIT_TIMEOUT_SECONDS = 20
CLUSTER_DNS = ("10.43.0.10", 53)
# A short timeout, so that a wait measures the outage and not the resolver's back-off.
RESEND_SECONDS = 0.2
QUESTION = b"\x04web0\x04app0\x03svc\x07cluster\x05local\0" + struct.pack("!HH", 1, 1)  # Type A, class IN.
RECURSION_DESIRED = 0x0100


def expose(api: Api, host: str, annotations: dict[str, str]) -> None:
    """Creates an Ingress for the first Service of the full cluster."""
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web0", "port": {"number": 80}}}}
    spec = {"rules": [{"host": host, "http": {"paths": [path]}}]}
    ingress = {"metadata": {"name": host, "annotations": annotations}, "spec": spec}
    api.ensure(collection(0, "ingresses", "apis/networking.k8s.io/v1"), ingress)


def visit(server: Board, headers: dict[str, str], expected: int = HTTPStatus.OK) -> None:
    with closing(HTTPConnection(server.address, timeout=VISIT_TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/", headers=headers)
        response = connection.getresponse()
        response.read()
        require(response.status == expected, f"the ingress answers {response.status}")


class Resolver:
    def __init__(self, api: Api, server: Board) -> None:
        api.ensure(f"{CORE}/pods", pod("resolver", server.name, container(IDLE)))
        process = eventually(lambda: find_process(server, "resolver"), pause=0.2)

        def open_socket() -> socket.socket:
            with (process / "ns/net").open("rb") as namespace:
                call_libc("setns", namespace.fileno(), CLONE_NEWNET)
            return socket.socket(type=socket.SOCK_DGRAM)

        # Only a short-lived thread enters the namespace.
        with ThreadPoolExecutor(1) as thread:
            self._socket = thread.submit(open_socket).result()
        self._socket.settimeout(RESEND_SECONDS)
        self._query_id = 0

    def resolve(self) -> None:
        """A retry keeps the query's ID, so a late answer counts."""
        self._socket.sendto(struct.pack("!6H", self._query_id, RECURSION_DESIRED, 1, 0, 0, 0) + QUESTION, CLUSTER_DNS)
        while True:
            query_id, _flags, _questions, answers = struct.unpack_from("!4H", self._socket.recv(512))
            if query_id == self._query_id:
                break

        self._query_id = (self._query_id + 1) % 2**16
        require(answers, "the answer has no address")
