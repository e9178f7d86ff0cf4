"""One case of the spoiling test: a shop in a namespace of its own, and the change that its seed picks."""

import json
import zlib
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from random import Random

import mutations
import shop
from api import Json, StatusError
from board import Board
from checks import CheckError, log, require
from cluster import Cluster

DELETION_SHARE = 0.15
DRAWS_MAX = 200
REFUSALS = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.UNPROCESSABLE_ENTITY)
DRY_RUN = "dryRun=All&fieldValidation=Strict"
# Shows that the server has applied the edited file.
EDITED = "test.local/edited"


@dataclass(frozen=True)
class Change:
    description: str
    result: Json | None = None  # None deletes the object.
    recreates: bool = False


def collection_path(item: Json, namespace: str) -> str:
    root = "/api" if item["apiVersion"] == "v1" else "/apis"
    kind = item["kind"].lower()
    plural = f"{kind}es" if kind.endswith("s") else f"{kind}s"
    return f"{root}/{item['apiVersion']}/namespaces/{namespace}/{plural}"


class Case:
    def __init__(self, cluster: Cluster, folder: Path, seed: int) -> None:
        self.seed = seed
        # With the checksum, no typo turns a name into that of another case.
        self.namespace = f"shop-{seed}-{zlib.crc32(str(seed).encode()) % 0x10000:04x}"
        self.file = folder / f"{self.namespace}.yaml"

        self._cluster = cluster
        self._api = cluster.api()
        self._random = Random(seed)
        self._objects = shop.objects(cluster.lab, self.namespace)
        self._target = self._random.choice(self._objects)
        self._change = Change("unchanged", self._target)

    def __str__(self) -> str:
        return f"seed {self.seed}: {self._target['kind']} {self._target['metadata']['name']} {self._change.description}"

    def deploy(self, sensor_board: Board) -> None:
        labels = shop.sensor_label(self.namespace)
        self._api.request("PATCH", f"/api/v1/nodes/{sensor_board.name}", {"metadata": {"labels": labels}})
        self._write_file()

    def visit(self) -> None:
        shop.visit(self._cluster.lab, self._cluster.admin.address, self.namespace, self._objects)

    def draw_change(self, enums: mutations.Enums) -> None:
        is_deletion = self._random.random() < DELETION_SHARE
        self._change = Change("deleted") if is_deletion else self._draw_mutation(enums)

    def remove_original(self) -> None:
        if self._change.recreates:
            self._objects.remove(self._target)
            self._write_file()

    def require_original_removed(self) -> None:
        if not self._change.recreates:
            return

        original = self._api.by_name(collection_path(self._target, self.namespace)).get(
            self._target["metadata"]["name"]
        )
        if original and self._target["kind"] == "PersistentVolumeClaim":
            # The folder never deletes a claim, and it stays while a pod uses it.
            self._api.delete(self._path(self._target))
            self.delete_pods()
        require(original is None, f"{self}: the original still exists")

    def apply_change(self) -> None:
        result = self._change.result
        if result is None:
            self._api.delete(self._path(self._target))
            return

        result["metadata"]["annotations"] = {EDITED: "true"}
        self._objects = [*(item for item in self._objects if item is not self._target), result]
        self._write_file()

    def require_change_applied(self) -> None:
        if self._change.result is None:
            return

        stored = self._api.get(self._path(self._change.result))
        require(EDITED in stored["metadata"].get("annotations", {}), f"{self}: the file is not applied")
        if stored["apiVersion"] == "apps/v1":
            observed = stored.get("status", {}).get("observedGeneration")
            require(observed == stored["metadata"]["generation"], f"{self}: its controller has not seen the change")

    def delete_pods(self) -> None:
        self._api.delete(f"/api/v1/namespaces/{self.namespace}/pods")

    def is_subject_of(self, problem: Json) -> bool:
        return any(
            subject.get("namespace") == self.namespace
            or (subject.get("kind") == "Manifest" and subject["name"] == self.file.name)
            for subject in [problem.get("object", {}), *problem.get("affected", [])]
        )

    def _path(self, item: Json) -> str:
        return f"{collection_path(item, self.namespace)}/{item['metadata']['name']}"

    def _write_file(self) -> None:
        items = [shop.resource("v1", "Namespace", self.namespace)]
        items += [item | {"metadata": item["metadata"] | {"namespace": self.namespace}} for item in self._objects]

        draft = self.file.with_name(".draft")
        draft.write_text("\n---\n".join(json.dumps(item) for item in items))
        draft.replace(self.file)

    def _draw_mutation(self, enums: mutations.Enums) -> Change:
        path = self._path(self._target)
        managers = self._api.get(path)["metadata"]["managedFields"]
        manager = next(entry["manager"] for entry in managers if entry["operation"] == "Apply")

        for _ in range(DRAWS_MAX):
            mutation = mutations.mutate(self._target, enums, self._random)
            if not self._is_accepted("POST", f"{collection_path(self._target, 'default')}?{DRY_RUN}", mutation.result):
                continue
            if self._is_accepted("PATCH", f"{path}?{DRY_RUN}&force=true&fieldManager={manager}", mutation.result):
                return Change(mutation.description, mutation.result)
            return Change(f"{mutation.description} (recreated)", mutation.result, recreates=True)

        raise CheckError(f"{self}: the API refuses every change")

    def _is_accepted(self, method: str, path: str, item: Json) -> bool:
        try:
            self._api.request(method, path, item, patch_type="apply-patch+yaml")
        except StatusError as error:
            if error.status not in REFUSALS:
                raise
            log.info("seed %s: %s", self.seed, error)
            return False
        return True
