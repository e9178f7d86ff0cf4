"""Clients of the API with a ServiceAccount's token. Unlike the administrator, they are subject to fairness."""

import json
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse, HTTPSConnection

from api import PORT, Json, StatusError
from board import Board
from checks import CheckError
from cluster import Cluster

TOKEN_SECONDS = 86_400


class Account:
    """A ServiceAccount that may do anything."""

    def __init__(self, cluster: Cluster, namespace: str, name: str) -> None:
        api = cluster.api()
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        binding = {
            "metadata": {"name": name},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": namespace}],
        }
        api.ensure(accounts, {"metadata": {"name": name}})
        api.ensure("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)

        issued = api.create(f"{accounts}/{name}/token", {"spec": {"expirationSeconds": TOKEN_SECONDS}})
        self.token = issued["status"]["token"]
        self.tls = ssl.create_default_context(cafile=cluster.admin.data / "pki/ca.crt")


class Client:
    """One connection, for one thread."""

    def __init__(self, account: Account, server: Board, timeout: float, accept: str = "application/json") -> None:
        self._connection = HTTPSConnection(server.address, PORT, context=account.tls, timeout=timeout)
        self._headers = {"Authorization": f"Bearer {account.token}", "Accept": accept}

    def close(self) -> None:
        self._connection.close()

    @contextmanager
    def open(self, method: str, path: str, body: Json | None = None) -> Iterator[HTTPResponse]:
        """Yields a successful response. PATCH is a server-side apply."""
        content_type = "application/apply-patch+yaml" if method == "PATCH" else "application/json"
        headers = self._headers | {"Content-Type": content_type}
        reusable = False
        try:
            self._connection.request(method, path, json.dumps(body) if body else None, headers)
            response = self._connection.getresponse()
            if response.status >= HTTPStatus.MULTIPLE_CHOICES:
                raise StatusError(response.status, f"{method} {path}: {response.read(400)!r}")
            yield response
            reusable = response.isclosed()
        except (OSError, HTTPException) as error:
            raise CheckError(f"{method} {path}: {error!r}") from error
        finally:
            if not reusable:
                self.close()

    def request(self, method: str, path: str, body: Json | None = None) -> Json:
        with self.open(method, path, body) as response:
            return dict(json.load(response))
