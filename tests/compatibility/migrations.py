"""What a node must have made of an earlier release's data. A new migration gets a function here."""

import json
import socket
import ssl
from pathlib import Path

import contents
from api import APPS, CORE, PORT, Api, admin_tls
from checks import eventually, require, shell
from fixture import Fixture
from nodes import POLL_SECONDS, REQUEST_TIMEOUT_SECONDS, Node

FORMAT = 4
KUBELET_PORT = 10250
NETWORKING = "/apis/networking.k8s.io/v1"
# The first release had none of these.
BUILT_IN_OBJECTS = [
    "/apis/storage.k8s.io/v1/storageclasses/coracle-replicated",
    "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/catch-all",
    "/apis/apiregistration.k8s.io/v1/apiservices/v1.apps",
    "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication",
]


def data_format(node: Node) -> None:
    """The directory has today's format and second copies, and nothing in it was taken for damage."""
    require((node.data / "format").read_text().startswith(f"{FORMAT} "), f"`format` does not say {FORMAT}")
    require(json.loads((node.data / "host.json").read_text()).get("format") == FORMAT, "host.json has no format")

    database = "store/db" if node.role == "server" else "replica/rows"
    require((node.data / database / "values").is_dir(), f"{database} has kept its old layout")

    mirrored = ["identity/node.key", "cluster.json"]
    if node.role == "server":
        mirrored += ["pki/ca.key", "members.json", "store/secrets.keys"]
    for file in (node.data / name for name in mirrored):
        copy = file.with_name(f".{file.name}.copy")
        require(file.read_bytes() in copy.read_bytes(), f"{copy.name} differs from its file")

    require(not list(node.data.glob("*/migrate")), "a migration has not ended")
    complaints = [line for line in node.log.read_text().splitlines() if "damage" in line or "init: exit code" in line]
    require(not complaints, f"{node.name} has logged {complaints[:3]}")


def certificates(node: Node, pki: Path) -> None:
    """The node's ports and certificates pass strict verification, with the authority that the release left in `pki`."""
    tls = admin_tls(pki)
    tls.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    for port in (PORT, KUBELET_PORT):
        with socket.create_connection((node.address, port), REQUEST_TIMEOUT_SECONDS) as connection:
            tls.wrap_socket(connection, server_hostname=node.address).close()

    files = ["identity/node.crt"]
    if node.role == "server":
        files.append("pki/admin.crt")
    for file in files:
        shell(f"openssl verify -x509_strict -no_check_time -CAfile {pki}/ca.crt {node.data}/{file}")


def cluster_ips(api: Api) -> None:
    """Each cluster IP is an IPAddress in the ServiceCIDR."""
    networks = api.get(f"{NETWORKING}/servicecidrs/kubernetes")["spec"]["cidrs"]
    require(networks == ["10.43.0.0/16"], f"the network of Services is {networks}")

    for name, service in api.by_name("/api/v1/services").items():
        address = api.get(f"{NETWORKING}/ipaddresses/{service['spec']['clusterIP']}")
        owner = address.get("spec", {}).get("parentRef", {}).get("name")
        require(owner == name, f"the IPAddress of the Service {name} is {address}")


def built_in_objects(api: Api) -> None:
    """Newer objects are added, and the cluster keeps its default storage class."""
    for path in BUILT_IN_OBJECTS:
        api.get(path)

    defaults = [
        name
        for name, item in api.by_name("/apis/storage.k8s.io/v1/storageclasses").items()
        if item["metadata"].get("annotations", {}).get("storageclass.kubernetes.io/is-default-class") == "true"
    ]
    before = api.get(f"{CORE}/persistentvolumeclaims/local")["spec"]["storageClassName"]
    require(defaults == [before], f"the default storage classes are {defaults}, not {before}")


def pod_logs(server: Node, api: Api) -> None:
    """Logs have moved from the pod's directory to `logs`."""
    text = api.request("GET", f"{CORE}/pods/once/log")
    require(text == f"{contents.LOG_LINE}\n", f"the log is {text!r}")

    uid = api.get(f"{CORE}/pods/local-0")["metadata"]["uid"]
    require((server.data / "pods" / uid / "logs").is_symlink(), "a running pod's logs are in its own directory")


def pod_templates(api: Api, fixture: Fixture) -> None:
    """A write brings a template into the normal form, which must not start a rollout."""

    def rewrite(path: str) -> None:
        written = json.loads(api.request("PATCH", path, {"spec": {"revisionHistoryLimit": 5}}))
        requests = written["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]
        require(requests == {"cpu": "10m"}, f"{path} has the requests {requests}")

        generation = written["metadata"]["generation"]
        eventually(
            lambda: require(api.get(path)["status"]["observedGeneration"] == generation, f"{path} is not reconciled"),
            pause=POLL_SECONDS,
        )

    rewrite(f"{APPS}/deployments/web")
    rewrite(f"{APPS}/statefulsets/local")
    for collection in (f"{APPS}/replicasets", f"{APPS}/controllerrevisions"):
        for name in api.by_name(f"{collection}?labelSelector=app!%3Dsite"):
            require(f"{collection}/{name}" in fixture.objects(), f"a rollout has begun, with {name}")


def superblock(node: Node) -> str:
    return shell(f"dumpe2fs -h {node.data}/volumes/pvc-*/data")


def volume_copy(node: Node) -> None:
    """A copy has checksums of its blocks, and a file system that e2fsck 1.46 knows."""
    (data,) = node.data.glob("volumes/pvc-*/data")
    for name in ("blocks", "position"):
        require(any(data.with_name(name).read_bytes()), f"the file `{name}` on {node.name} is empty")
    require("orphan_file" not in superblock(node), f"the file system on {node.name} has orphan_file")
