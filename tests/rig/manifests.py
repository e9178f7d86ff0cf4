"""Builders of the objects that the scenarios create."""

import images
from api import Json

IDLE = "trap exit TERM; sleep 9999999 & wait"
REPLICATED_CLAIM = {
    "storageClassName": "coracle-replicated",
    "accessModes": ["ReadWriteOnce"],
    "resources": {"requests": {"storage": "32Mi"}},
}


def container(script: str, mounts: tuple[str, ...] = (), **fields: object) -> Json:
    """A container that runs `script`, and has each volume of `mounts` at /NAME."""
    return {
        "name": "main",
        "image": images.SHELL,
        "command": ["/bin/sh", "-c", script],
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
        "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in mounts],
        **fields,
    }


def template(app: str, *containers: Json, **spec: object) -> Json:
    return {
        "metadata": {"labels": {"app": app}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": containers, **spec},
    }


def pod(app: str, node: str, *containers: Json, **spec: object) -> Json:
    """The pod APP-NODE."""
    result = template(app, *containers, nodeName=node, **spec)
    result["metadata"]["name"] = f"{app}-{node}"
    return result


def controller(pod_template: Json, **spec: object) -> Json:
    """A Deployment, DaemonSet or StatefulSet."""
    labels = pod_template["metadata"]["labels"]
    return {
        "metadata": {"name": labels["app"], "namespace": "default"},
        "spec": {"selector": {"matchLabels": labels}, "template": pod_template, "revisionHistoryLimit": 0, **spec},
    }
