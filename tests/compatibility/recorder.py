"""Runs a release on a server and an agent, and keeps its data, snapshot, channel and command line."""

import json
import shutil
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import contents
import hub
import nodes
import outputs
import surface
import verify
from api import APPS, CORE, Api, Json
from checks import eventually, require, shell
from fixture import Fixture
from lab import Lab
from nodes import Node

# Controllers and the API have created these.
DERIVED = [
    f"{APPS}/replicasets?labelSelector=app%3Dweb",
    f"{APPS}/controllerrevisions",
    "/api/v1/persistentvolumes",
    "/apis/storage.k8s.io/v1/storageclasses",
]
# Time for the first reports and checks, whose fields the recording should have.
SETTLING_SECONDS = 15
TAR = "tar --create --xz --sparse --xattrs --numeric-owner --sort=name"


def create_objects(api: Api, fixture: Fixture) -> list[str]:
    """Returns their paths."""
    groups = [contents.settings(), contents.workloads()]
    if "apiextensions.k8s.io" in api.request("GET", "/apis"):
        groups.append(contents.custom_resources())
    if fixture.has_verb("volume"):
        groups.append(contents.replicated_volume())

    paths = []
    for group in groups:
        for collection, item in group.items():
            api.ensure(collection, item)
            paths.append(f"{collection}/{item['metadata']['name']}")
    return paths


def read_objects(api: Api, paths: list[str]) -> dict[str, Json]:
    """Leaves out the fields that a running cluster changes."""
    derived = [f"{query.partition('?')[0]}/{name}" for query in DERIVED for name in api.by_name(query)]
    objects = {path: api.get(path) for path in paths + derived}

    for item in objects.values():
        item.pop("status", None)
        for field in ("resourceVersion", "managedFields"):
            item["metadata"].pop(field, None)
        if item["kind"] == "PersistentVolume":
            item["metadata"].pop("annotations", None)
    return objects


def publish(lab: Lab, version: int) -> None:
    (lab.work / "manifests").mkdir(exist_ok=True)
    (lab.work / "manifests/site.yaml").write_text(json.dumps(contents.release_manifest(version)))
    (lab.work / "site.tar").write_bytes(contents.image(version))
    shell(f"""cd {lab.work}
        {lab.binary} release build manifests --image site.tar --channel channel --key key --stable-for 1""")


def use_debian_13_defaults(lab: Lab) -> None:
    """New file systems in the lab get `orphan_file`, unless the release chooses their features itself."""
    shell(f"""sed 's/has_journal/&,orphan_file/' /etc/mke2fs.conf > {lab.work}/mke2fs.conf
        mount --bind {lab.work}/mke2fs.conf /etc/mke2fs.conf""")


def start_cluster(server: Node, agent: Node) -> None:
    server.start()
    server.connect()
    token = server.coracle("token create --role agent").split()[-1]
    agent.options = f"--join {server.address} --role agent --token {token}"
    agent.start()

    archive = server.lab.work / "image.tar"
    archive.write_bytes(contents.image(0))
    for node in (server, agent):
        eventually(partial(server.coracle, f"image import {archive} --node {node.name}"))


def restart_with(binary: Path, server: Node, agent: Node) -> None:
    for node in (agent, server):
        node.shut_down()
        node.binary = binary

    for node in (server, agent):
        node.start()
    eventually(lambda: server.coracle(f"image ls --node {agent.name}"))


def fill_volumes(server: Node, fixture: Fixture) -> None:
    write_rows = f"seq {contents.ROWS} > /data/rows; sync /data/rows /data"
    server.in_pod("local", write_rows)
    if fixture.has_verb("volume"):
        server.in_pod("replicated", write_rows)
        eventually(lambda: verify.require_two_copies(server))


def save_snapshot(server: Node, fixture: Fixture) -> None:
    (server.root / "run/saved").mkdir()
    server.coracle(f"snapshot save /run/saved {nodes.PASSPHRASE_OPTION}")
    (snapshot,) = (server.root / "run/saved").iterdir()
    shutil.copyfile(snapshot, fixture.snapshot)


def remove_built_in_image(store: Path) -> None:
    """It holds a copy of the binary, and each binary installs its own."""
    for program in list(store.glob("layers/*/fs/coracle")):
        layer = program.parent.parent
        shutil.rmtree(layer)
        for record in store.glob("images/*.json*"):
            if layer.name in record.read_text():
                record.unlink()


def archive_data(node: Node, archive: Path) -> None:
    card = node.lab.work / "card"
    shell(f"mount --mkdir {node.card.device} {card}")
    try:
        remove_built_in_image(card / "coracle/images")
        shell(f"{TAR} --file '{archive}' --directory {card} coracle")
    finally:
        shell(f"umount {card}")


def record_hub(lab: Lab, fixture: Fixture) -> None:
    shell(f"mkdir {lab.work}/channel; {lab.binary} release keygen {lab.work}/channel/key")
    with ExitStack() as cleanup:
        server, site = hub.create_nodes(lab, cleanup)
        nodes.set_date(nodes.RECORDED_AT, server, site)
        hub.fill(server, site)

        for name, node in (("hub", server), ("site", site)):
            node.shut_down()
            archive_data(node, fixture.data(name))
    shell(f"{TAR} --file '{fixture.channel}' --directory {lab.work} channel")


def run(lab: Lab, fixture: Fixture, newer: Path | None) -> bool:
    fixture.directory.mkdir()
    surface.write(fixture.surface_file, surface.of_binary(lab.binary))
    nodes.fix_date(lab.binary)
    if fixture.is_hub:
        record_hub(lab, fixture)
        return True

    with ExitStack() as cleanup:
        server = Node(lab, 1, "server", cleanup)
        agent = Node(lab, 2, "agent", cleanup)
        nodes.set_date(nodes.RECORDED_AT, server, agent)
        use_debian_13_defaults(lab)

        if fixture.has_verb("release"):
            fixture.channel_key.write_text(
                shell(f"{lab.binary} release keygen {lab.work}/key | grep -o 'ed25519:\\S*'")
            )
            publish(lab, 1)
            server.follow_channel(fixture)
        start_cluster(server, agent)

        if newer:
            copy = Path(shutil.copy(newer, lab.work / "newer"))
            nodes.fix_date(copy)
            restart_with(copy, server, agent)
            restart_with(lab.binary, server, agent)

        api = server.connect()
        paths = create_objects(api, fixture)
        fill_volumes(server, fixture)
        server.coracle("rollout status deployment/web")
        eventually(lambda: require(api.get(f"{CORE}/pods/once")["status"]["phase"] == "Succeeded", "a pod still runs"))
        if fixture.has_verb("release"):
            verify.runs_release(server, api, 1)

        fixture.write_objects(read_objects(api, paths))
        if not fixture.is_rolled_back:
            save_snapshot(server, fixture)

        for node in (server, agent):
            node.shut_down()
        for node in (server, agent):
            archive_data(node, fixture.data(node.role))

    # The site has not seen this release, so the binary under test must fetch it.
    if fixture.has_verb("release"):
        publish(lab, 2)
        shell(f"{TAR} --file '{fixture.channel}' --directory {lab.work} channel")
    return True


def record_outputs(lab: Lab, fixture: Fixture) -> bool:
    """Runs a release on its own fixture, and keeps its exit codes and JSON fields."""
    nodes.fix_date(lab.binary)
    with ExitStack() as cleanup:
        if fixture.is_hub:
            server, _ = hub.start(lab, fixture, cleanup)
        else:
            server = Node(lab, 1, "server", cleanup)
            agent = Node(lab, 2, "agent", cleanup)
            nodes.set_date(nodes.CHECKED_AT, server, agent)
            agent.start(fixture.unpack_command(agent.role))
            verify.start_server(server, fixture)
            eventually(lambda: server.coracle("rollout status deployment/web"))
            if fixture.has_verb("release"):
                verify.runs_release(server, server.connect(), 2)

        time.sleep(SETTLING_SECONDS)
        outputs.record(server, fixture)
    return True
