"""Operations that a site repeats thousands of times. Each checks that it has had its effect."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import urlencode

import channels
import images
import probe_server
import registry
from api import BATCH, CORE, Api, Json
from checks import TIMEOUT_SECONDS, CheckError, require
from manifests import container, template


@dataclass(frozen=True)
class Call:
    """One repetition. `api` may be at another node than the pod."""

    api: Api
    node: str
    number: int  # Counts the repetitions at this node.

    def pod(self, app: str) -> str:
        return f"{CORE}/pods/{app}-{self.node}"

    def wait_for(self, path: str, condition: Callable[[Json], object]) -> None:
        """Watches an object until its status meets the condition."""
        collection, _, name = path.rpartition("/")
        status = None
        query = f"watch=true&timeoutSeconds={TIMEOUT_SECONDS}&fieldSelector=metadata.name={name}"
        with self.api.stream(f"{collection}?{query}") as events:
            for line in events:
                event = json.loads(line)
                require(event["type"] != "ERROR", f"watching {name}: {event}")
                status = event["object"].get("status", {})
                if condition(status):
                    return
        raise CheckError(f"{name} stays at {status}")

    def set_image(self, app: str, image: str) -> None:
        patch = {"spec": {"containers": [{"name": "main", "image": image}]}}
        self.api.request("PATCH", self.pod(app), patch)


def execute(call: Call) -> None:
    """In turn a command that succeeds, fails, is killed, does not exist, and loses its client."""
    cases = [
        (["/bin/sh", "-c", "true"], channels.STATUS, b"Success"),
        (["/bin/sh", "-c", "exit 3"], channels.STATUS, b"NonZeroExitCode"),
        (["/bin/sh", "-c", "kill -KILL $$"], channels.STATUS, b"137"),
        (["/missing"], channels.STATUS, b"Failure"),
        (["/bin/sh", "-c", "echo started; exec sleep 9999999"], channels.STDOUT, b"started"),
    ]
    command, channel, expected = cases[call.number % len(cases)]
    tty = "true" if call.number % 2 else "false"

    query = urlencode({"container": "main", "command": command, "stdout": "true", "tty": tty}, doseq=True)
    with channels.connect(call.api, f"{call.pod('probed')}/exec?{query}") as session:
        session.expect(channel, expected)


def attach(call: Call) -> None:
    with channels.connect(call.api, f"{call.pod('probed')}/attach?container=main&stdin=true&stdout=true") as session:
        session.send(channels.STDIN, b"echo\n")
        session.expect(channels.STDOUT, b"echo")


def read_log(call: Call) -> None:
    follow = "true" if call.number % 2 else "false"
    with call.api.stream(f"{call.pod('probed')}/log?container=main&follow={follow}") as lines:
        require(lines.readline() == b"started\n", "the log lacks its first line")


def forward_port(call: Call, path: str = "/") -> None:
    with channels.connect(call.api, f"{call.pod('probed')}/portforward?ports={probe_server.PORT}") as session:
        session.send(channels.FORWARDED_DATA, f"GET {path} HTTP/1.1\r\n\r\n".encode())
        session.expect(channels.FORWARDED_DATA, b"200 OK")


def drop_watch(call: Call) -> None:
    """No event ever follows the first, so the server must notice the closed connection by itself."""
    with call.api.stream(f"{CORE}/serviceaccounts?watch=true&labelSelector=unused!={call.number}") as events:
        require(b'"ADDED"' in events.readline(), "the watch shows no object")


def restart_container(call: Call) -> None:
    """A new image restarts it at once. After crashes the node would wait for minutes."""
    call.set_image("restarted", images.SHELL_TAGS[(call.number + 1) % 2])

    def has_restarted(status: Json) -> bool:
        main = status["containerStatuses"][0]
        return bool(main["restartCount"] > call.number and main["ready"])

    call.wait_for(call.pod("restarted"), has_restarted)


def run_job(call: Call) -> None:
    """Every other Job fails."""
    code = call.number % 2
    name = f"job-{call.node}-{call.number}"
    pod = template(
        "job",
        container(f"date | tee /scratch/file; exit {code}", ("scratch",)),
        restartPolicy="Never",
        nodeSelector={"kubernetes.io/hostname": call.node},
        volumes=[{"name": "scratch", "emptyDir": {}}],
    )

    call.api.ensure(f"{BATCH}/jobs", {"metadata": {"name": name}, "spec": {"backoffLimit": 0, "template": pod}})
    call.wait_for(f"{BATCH}/jobs/{name}", lambda status: status.get("failed" if code else "succeeded"))
    call.api.delete(f"{BATCH}/jobs/{name}")


def fail_pull(call: Call) -> None:
    image = f"{registry.HOST}/missing:{call.number:06}"
    call.set_image("pulling", image)

    def has_failed(status: Json) -> bool:
        waiting = status["containerStatuses"][0]["state"].get("waiting", {})
        return waiting.get("reason") in ("ErrImagePull", "ImagePullBackOff") and image in waiting.get("message", "")

    call.wait_for(call.pod("pulling"), has_failed)


def use_new_token(call: Call) -> None:
    spec = {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": f"probed-{call.node}"}}
    token = call.api.create(f"{CORE}/serviceaccounts/default/token", {"spec": spec})["status"]["token"]

    review = call.api.create("/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": token}})
    require(review["status"].get("authenticated"), f"a new token is refused: {review['status']}")


def reconnect(call: Call) -> None:
    """A client loses its connection in the middle of a request, and makes another."""
    with call.api.open_socket() as socket:
        socket.sendall(f"POST {CORE}/configmaps HTTP/1.1\r\nHost: api\r\nContent-Length: 99\r\n\r\n{{".encode())

    call.api.disconnect()
    call.api.get("/version")


# Those that mostly wait come first, so that the others run meanwhile.
OPERATIONS: dict[str, Callable[[Call], None]] = {
    "Jobs": run_job,
    "failed pulls": fail_pull,
    "container restarts": restart_container,
    "execs": execute,
    "attaches": attach,
    "log reads": read_log,
    "port-forwards": forward_port,
    "dropped watches": drop_watch,
    "token requests": use_new_token,
    "client reconnects": reconnect,
}
