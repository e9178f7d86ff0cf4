"""The objects of a full home cluster, with generated content."""

import base64
import gzip
import json
import math
import random
import time

from api import Api, Json, is_ready
from checks import eventually, require
from manifests import template

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
# The sizes of ten popular add-ons' definitions: 10 MB with 59,000 fields.
DEFINITION_KILOBYTES = [650] * 2 + [370] * 9 + [200] * 10 + [70] * 15 + [35] * 16 + [11] * 42 + [4] * 64
API_GROUPS = 22
FIELDS_PER_OBJECT = 6
# With Helm's default history, these charts make 300 Secrets of 60 MB.
CHART_KILOBYTES = [900, 700, 500, 400, 300, 300] + [200] * 4 + [105] * 20
HELM_HISTORY = 10
NAMESPACES = 10
DEPLOYMENTS = 30
REPLICAS = 2
DASHBOARDS = 33
EVENTS = 3000
VOCABULARY = "the port on which a pod of this group serves requests unless its owner has set another one in the spec"


def namespace(number: int) -> str:
    return f"app{number % NAMESPACES}"


def collection(number: int, plural: str, group: str = "api/v1") -> str:
    return f"/{group}/namespaces/{namespace(number)}/{plural}"


def sentence(rng: random.Random) -> str:
    return " ".join(rng.choices(VOCABULARY.split(), k=24))


def schema(rng: random.Random, fields: int) -> Json:
    """A tree of `fields` fields, a few of which have a pattern or a CEL rule."""
    result: Json = {"description": sentence(rng), "type": "string"}
    if fields == 1:
        if rng.random() < 0.06:
            result["pattern"] = "^[a-z]+(-[0-9]+)?$"
        return result

    children = min(fields - 1, FIELDS_PER_OBJECT)
    properties = {f"field{child}": schema(rng, (fields - 1 + child) // children) for child in range(children)}
    if rng.random() < 0.03:
        result["x-kubernetes-validations"] = [{"rule": "has(self.field0)"}]
    return result | {"type": "object", "required": ["field0"], "properties": properties}


def define(api: Api, group: str, kind: str, spec: Json) -> str:
    """Creates a CustomResourceDefinition, and returns the path that lists its objects."""
    plural = f"{kind.lower()}s"
    root = {"type": "object", "properties": {"spec": spec}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": root}}
    body = {"group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": kind}, "versions": [version]}
    api.ensure(DEFINITIONS, {"metadata": {"name": f"{plural}.{group}"}, "spec": body})
    return f"/apis/{group}/v1/{plural}"


def helm_release(name: str, release_namespace: str, version: int, kilobytes: int) -> Json:
    """A Secret of about this size as JSON, which Helm can list."""
    status = "deployed" if version == HELM_HISTORY else "superseded"
    # Two layers of base64 nearly double the size.
    content = base64.b64encode(random.Random(f"{name} {version}").randbytes(kilobytes * 545)).decode()
    chart = {"metadata": {"name": name, "version": "1.0.0"}, "files": [{"name": "content", "data": content}]}
    record = {"name": name, "namespace": release_namespace, "version": version, "info": {"status": status}}
    encoded = base64.b64encode(gzip.compress(json.dumps(record | {"chart": chart}).encode(), 1))

    labels = {"owner": "helm", "name": name, "status": status, "version": str(version)}
    return {
        "metadata": {"name": f"sh.helm.release.v1.{name}.v{version}", "labels": labels},
        "type": "helm.sh/release.v1",
        "data": {"release": base64.b64encode(encoded).decode()},
    }


def event(rng: random.Random, number: int) -> Json:
    return {
        "metadata": {"name": f"event{number}"},
        "involvedObject": {"kind": "Pod", "name": f"web{number % DEPLOYMENTS}", "namespace": namespace(number)},
        "type": "Normal",
        "reason": "Synced",
        "message": sentence(rng),
        "lastTimestamp": time.strftime("%FT%TZ", time.gmtime()),
    }


def deploy(api: Api, number: int) -> None:
    name = f"web{number}"
    pod = template(name, {"name": "web", "image": "coracle.local/hello"})
    deployment = {"replicas": REPLICAS, "selector": {"matchLabels": {"app": name}}, "template": pod}
    service = {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]}
    api.ensure(collection(number, "deployments", "apis/apps/v1"), {"metadata": {"name": name}, "spec": deployment})
    api.ensure(collection(number, "services"), {"metadata": {"name": name}, "spec": service})


def require_ready_pods(api: Api, count: int) -> None:
    pods = [pod for number in range(NAMESPACES) for pod in api.get(collection(number, "pods"))["items"]]
    ready = sum(map(is_ready, pods))
    require(ready == count, f"{ready} of {count} pods are Ready")


def share(count: int, percent: int) -> range:
    return range(math.ceil(count * percent / 100))


def create_namespaces(api: Api) -> None:
    for number in range(NAMESPACES):
        api.ensure("/api/v1/namespaces", {"metadata": {"name": namespace(number)}})


def definition_specs(rng: random.Random, percent: int = 100) -> list[Json]:
    sizes = rng.sample(DEFINITION_KILOBYTES, len(DEFINITION_KILOBYTES))
    return [schema(rng, fields=sizes[number % len(sizes)] * 6 + 16) for number in share(len(sizes), percent)]


def define_all(api: Api, specs: list[Json]) -> list[str]:
    """Returns the paths of the custom resources."""
    return [
        define(api, f"addon{number % API_GROUPS}.example.com", f"Thing{number}", spec)
        for number, spec in enumerate(specs)
    ]


def store_data(api: Api, rng: random.Random, percent: int = 100) -> None:
    """Creates dashboards, Events and Helm's records."""
    for number in share(DASHBOARDS, percent):
        data = {"dashboard.json": json.dumps(schema(rng, fields=180))}
        api.ensure(collection(0, "configmaps"), {"metadata": {"name": f"dashboard{number}"}, "data": data})
    for number in share(EVENTS, percent):
        api.ensure(collection(number, "events"), event(rng, number))
    for number in share(len(CHART_KILOBYTES) * HELM_HISTORY, percent):
        upgrades, chart = divmod(number, len(CHART_KILOBYTES))
        release = helm_release(f"chart{chart}", namespace(chart), upgrades + 1, CHART_KILOBYTES[chart])
        api.ensure(collection(chart, "secrets"), release)


def create_all(api: Api, percent: int = 100) -> list[str]:
    """Creates the objects, and returns the paths of the custom resources."""
    rng = random.Random(0)
    create_namespaces(api)
    for number in share(DEPLOYMENTS, percent):
        deploy(api, number)
    resources = define_all(api, definition_specs(rng, percent))
    store_data(api, rng, percent)
    return resources


def fill(api: Api, percent: int = 100) -> list[str]:
    """Like `create_all`, and waits for the pods."""
    resources = create_all(api, percent)
    eventually(lambda: require_ready_pods(api, len(share(DEPLOYMENTS, percent)) * REPLICAS))
    return resources
