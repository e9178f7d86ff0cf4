"""A client of the Kubernetes API."""

import http.client
import json
import select
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Any, Protocol

from checks import CheckError, eventually

CORE = "/api/v1/namespaces/default"
APPS = "/apis/apps/v1/namespaces/default"
BATCH = "/apis/batch/v1/namespaces/default"
PORT = 6443
# The server closes idle connections, which must not coincide with a request.
IDLE_SECONDS_MAX = 8
X509_V_FLAG_NO_CHECK_TIME = 0x200000

Json = dict[str, Any]


class Server(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def address(self) -> str: ...


class StatusError(CheckError):
    """The API has answered with a status of failure."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


def admin_tls(pki: Path) -> ssl.SSLContext:
    tls = ssl.create_default_context(cafile=pki / "ca.crt")
    # The boards' clocks are not this machine's.
    tls.verify_flags = ssl.VerifyFlags(X509_V_FLAG_NO_CHECK_TIME)
    tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    return tls


def is_ready(item: Json) -> bool:
    conditions = item.get("status", {}).get("conditions", [])
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


class Api(threading.local):
    """The API at one board. Each thread keeps its connection, because a handshake costs more than a request."""

    def __init__(self, board: Server, tls: ssl.SSLContext, timeout: float) -> None:
        self.board = board
        self._tls = tls
        self._timeout = timeout
        self._last_used = 0.0
        self._connection = self._connect()

    def _connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(self.board.address, PORT, context=self._tls, timeout=self._timeout)

    def disconnect(self) -> None:
        self._connection.close()
        self._connection = self._connect()

    def request(
        self,
        method: str,
        path: str,
        body: Json | None = None,
        accepted: int | None = None,
        patch_type: str = "strategic-merge-patch+json",
    ) -> str:
        """`accepted` is a status of failure that counts as success."""
        socket = self._connection.sock
        closed_by_server = socket and select.select([socket], [], [], 0)[0]
        is_idle = time.monotonic() - self._last_used > IDLE_SECONDS_MAX
        if closed_by_server or is_idle or self._connection.host != self.board.address:
            self.disconnect()
        self._last_used = time.monotonic()

        content_type = f"application/{patch_type}" if method == "PATCH" else "application/json"
        try:
            self._connection.request(method, path, json.dumps(body) if body else None, {"Content-Type": content_type})
            response = self._connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.disconnect()
            raise CheckError(f"{method} {self.board.name}{path}: {error!r}") from error

        if response.status >= HTTPStatus.MULTIPLE_CHOICES and response.status != accepted:
            raise StatusError(response.status, f"{method} {self.board.name}{path}: {text[:400]}")
        return text

    def get(self, path: str) -> Json:
        return dict(json.loads(self.request("GET", path)))

    def create(self, path: str, body: Json) -> Json:
        return dict(json.loads(self.request("POST", path, body)))

    def ensure(self, path: str, body: Json) -> None:
        """Creates an object, also through an election."""
        eventually(lambda: self.request("POST", path, body, accepted=HTTPStatus.CONFLICT))

    def delete(self, path: str) -> None:
        """Deletes an object and its dependents, also through an election."""
        eventually(lambda: self.request("DELETE", f"{path}?propagationPolicy=Background", None, HTTPStatus.NOT_FOUND))

    def by_name(self, path: str) -> dict[str, Json]:
        return {item["metadata"]["name"]: item for item in self.get(path)["items"]}

    @contextmanager
    def stream(self, path: str) -> Iterator[http.client.HTTPResponse]:
        """A response on a connection of its own, which is dropped afterwards."""
        try:
            with closing(self._connect()) as connection:
                connection.request("GET", path)
                with connection.getresponse() as response:
                    if response.status != HTTPStatus.OK:
                        raise CheckError(f"GET {self.board.name}{path}: {response.read(400)!r}")
                    yield response
        except (OSError, http.client.HTTPException) as error:
            raise CheckError(f"GET {self.board.name}{path}: {error!r}") from error

    def open_socket(self) -> ssl.SSLSocket:
        connection = self._connect()
        connection.connect()
        assert isinstance(connection.sock, ssl.SSLSocket)
        return connection.sock
