"""Shared by the scripts: the cluster, the namespace, and helpers that poll and check errors."""

import os
import ssl
import time
from contextlib import contextmanager

from kubernetes import client, config

NAMESPACE = os.environ["NAMESPACE"]
IMAGE = os.environ["IMAGE"]
PATIENCE_SECONDS = 60


def verify_strictly() -> None:
    """Gives every TLS connection the default flags of Python 3.13. The client has no setting for them."""
    wrap_socket = ssl.SSLContext.wrap_socket

    def wrap_strictly(context: ssl.SSLContext, *arguments: object, **options: object) -> ssl.SSLSocket:
        context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
        return wrap_socket(context, *arguments, **options)

    ssl.SSLContext.wrap_socket = wrap_strictly


verify_strictly()
config.load_kube_config()


def until(condition, what):
    """Polls until `condition` returns a true value, and returns it."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        got = condition()
        if got:
            return got
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.05)


@contextmanager
def refused(status, reason=None, saying=""):
    """Checks that the block fails with this API error."""
    import json

    try:
        yield
    except client.ApiException as error:
        assert error.status == status, f"{error.status}: {error.body}"
        body = json.loads(error.body)
        assert body["kind"] == "Status" and body["code"] == status, body
        assert reason is None or body["reason"] == reason, body
        assert saying in body["message"], body
    else:
        raise AssertionError(f"not refused with {status}")


def gone(read, name):
    """Whether the namespace has no object of this name."""
    try:
        read(name, NAMESPACE)
    except client.ApiException as error:
        if error.status == 404:
            return True
        raise
    return False


def pod_spec(command, **more):
    """The spec of a pod with one container and a short grace period."""
    container = client.V1Container(name="main", image=IMAGE, command=command)
    return client.V1PodSpec(containers=[container], termination_grace_period_seconds=1, **more)


def deployment(name, replicas, command=("sleep", "3600")):
    """A Deployment of such pods."""
    labels = {"app": name}
    return client.V1Deployment(
        metadata=client.V1ObjectMeta(name=name, labels=labels),
        spec=client.V1DeploymentSpec(
            replicas=replicas,
            selector=client.V1LabelSelector(match_labels=labels),
            template=client.V1PodTemplateSpec(
                metadata=client.V1ObjectMeta(labels=labels), spec=pod_spec(list(command))
            ),
        ),
    )
