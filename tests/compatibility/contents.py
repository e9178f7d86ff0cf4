"""What the recorder puts into a cluster. Fixtures are never recorded again, so values here must not change."""

import base64
import random

import images
import manifests
from api import APPS, BATCH, CORE, Json

IMAGE = "test.local/site:0"
PASSWORD = "open sesame"
LOG_LINE = "a line from before the upgrade"
ROWS = 10_000
NETWORKING = "/apis/networking.k8s.io/v1/namespaces/default"
RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces/default"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


def image(version: int) -> bytes:
    """Has no program, which keeps the fixtures small. The versions share a file, so that a delta pays."""
    files = {"site/version": str(version).encode(), "site/shared": random.Random(0).randbytes(8192)}
    return images.archive([f"test.local/site:{version}"], files)


def template(app: str, node: str, volume: Json, script: str = manifests.IDLE, image: str = IMAGE) -> Json:
    """A pod with the board's busybox as its shell, and `volume` at /data."""
    # The quantity and the null are not in the API's normal form. The first release stored them as they were.
    resources = {"requests": {"cpu": "0.01"}, "limits": None}
    container = manifests.container(script, ("data",), image=image, imagePullPolicy="Never", resources=resources)
    container["volumeMounts"].append({"name": "shell", "mountPath": "/bin/sh"})

    return manifests.template(
        app,
        container,
        nodeSelector={"kubernetes.io/hostname": node},
        serviceAccountName="robot",
        volumes=[{"name": "data", **volume}, {"name": "shell", "hostPath": {"path": "/run/busybox"}}],
    )


def named(name: str, **fields: object) -> Json:
    return {"metadata": {"name": name}, **fields}


def claim(name: str) -> Json:
    return {"persistentVolumeClaim": {"claimName": name}}


def settings() -> dict[str, Json]:
    """One object for each collection."""
    web = {"matchLabels": {"app": "web"}}
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader"}
    robot = {"kind": "ServiceAccount", "name": "robot", "namespace": "default"}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "absent"}

    return {
        f"{CORE}/serviceaccounts": named("robot"),
        f"{CORE}/secrets": named("login", data={"password": base64.b64encode(PASSWORD.encode()).decode()}),
        f"{CORE}/configmaps": named("settings", data={"greeting": "grüß dich\n"}, binaryData={"bytes": "AP8="}),
        f"{CORE}/services": named(
            "web", spec={"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80}]}
        ),
        f"{CORE}/resourcequotas": named("room", spec={"hard": {"pods": "20"}}),
        f"{RBAC}/roles": named("reader", rules=[{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]),
        f"{RBAC}/rolebindings": named("reader", roleRef=role, subjects=[robot]),
        f"{NETWORKING}/ingresses": named("web", spec={"defaultBackend": backend}),
        f"{NETWORKING}/networkpolicies": named(
            "web", spec={"podSelector": web, "ingress": [{"ports": [{"port": 80}]}]}
        ),
        "/apis/policy/v1/namespaces/default/poddisruptionbudgets": named(
            "web", spec={"selector": web, "minAvailable": 1}
        ),
        "/apis/scheduling.k8s.io/v1/priorityclasses": named("urgent", value=1000),
        "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers": named(
            "absent", spec={"scaleTargetRef": target, "maxReplicas": 3}
        ),
    }


def workloads() -> dict[str, Json]:
    local = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    secret = {"secret": {"secretName": "login"}}
    once = template("once", "node1", {"emptyDir": {}}, f"echo {LOG_LINE}")
    once["spec"]["restartPolicy"] = "Never"
    yearly = {"schedule": "0 3 1 1 *", "suspend": True, "jobTemplate": {"spec": {"template": once}}}

    return {
        f"{CORE}/persistentvolumeclaims": named("local", spec=local),
        f"{CORE}/pods": named("once", spec=once["spec"]),
        f"{APPS}/deployments": manifests.controller(template("web", "node2", secret)),
        f"{APPS}/statefulsets": manifests.controller(template("local", "node1", claim("local")), serviceName="web"),
        f"{BATCH}/cronjobs": named("yearly", spec=yearly),
    }


def custom_resources() -> dict[str, Json]:
    schema = {"type": "object", "properties": {"oars": {"type": "integer"}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"kind": "Boat", "plural": "boats"}
    spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]}

    return {
        DEFINITIONS: named("boats.example.com", spec=spec),
        "/apis/example.com/v1/boats": named("one", apiVersion="example.com/v1", kind="Boat", oars=2),
    }


def replicated_volume() -> dict[str, Json]:
    pod = template("replicated", "node1", claim("replicated"))
    return {
        f"{CORE}/persistentvolumeclaims": named("replicated", spec=manifests.REPLICATED_CLAIM),
        f"{APPS}/statefulsets": manifests.controller(pod, serviceName="web"),
    }


def release_manifest(version: int) -> Json:
    pod = template("site", "node1", {"emptyDir": {}}, image=f"test.local/site:{version}")
    return {"apiVersion": "apps/v1", "kind": "Deployment", **manifests.controller(pod)}
