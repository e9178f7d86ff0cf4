#!/usr/bin/env python3
"""A 32-bit server with 512 MiB keeps a Compose project's direct bind and the full cluster's objects in power cuts.

Needs dist/coracle-armv7, and port 6443 of 127.0.0.1. The full cluster's pods stay pending: they are for three boards.
"""

import hashlib
import json
import os
import shlex
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.append(str(ROOT / "tests/rig"))

import full_objects  # noqa: E402
from api import PORT, Api, admin_tls  # noqa: E402
from checks import eventually, require, shell  # noqa: E402

LAB = Path("target/emulated-lab")
WAIT_SECONDS = 900
# A row is in the log only after it is on the disk.
PROJECT = """
services:
  till:
    image: test.local/busybox:1
    restart: always
    volumes: [./data:/data]
    command:
    - /bin/busybox
    - sh
    - -c
    - while read row < /proc/sys/kernel/random/uuid; do
      echo $$row >> /data/rows; sync /data/rows; echo $$row; sleep 1; done
"""
COMPOSE = "coracle compose -f /root/shop/compose.yaml"


@dataclass
class ForwardedServer:
    name: str = "board-1"
    address: str = "127.0.0.1"


def lab(arguments: str) -> str:
    return shell(f"cross/board/lab.sh {arguments}", timeout=WAIT_SECONDS)


def on_board(script: str) -> str:
    return lab(f"run 1 {shlex.quote('set -e; ' + script)}")


def start_node() -> None:
    eventually(lambda: on_board("true"), WAIT_SECONDS)
    lab(f"forward 1 {PORT}")
    on_board("coracle doctor --fix; setsid coracle up >> /tmp/up.log 2>&1 < /dev/null &")
    eventually(lambda: on_board("coracle wait --for=condition=Ready node/board-1"), WAIT_SECONDS, pause=5)


def start_project() -> None:
    on_board(
        (ROOT / "cross/board/words.sh").read_text()
        + f"""busybox_archive /bin/busybox arm test.local/busybox:1 /tmp/image.tar
        coracle image import /tmp/image.tar
        mkdir -p /root/shop/data
        echo {shlex.quote(PROJECT)} > /root/shop/compose.yaml
        {COMPOSE} up --wait"""
    )


def stored_rows() -> set[str]:
    return set(on_board("tr -d '\\000' < /root/shop/data/rows").split())


def await_new_rows() -> None:
    before = eventually(stored_rows, WAIT_SECONDS)
    eventually(lambda: require(len(stored_rows() - before) > 2, "the service writes nothing"), WAIT_SECONDS, pause=3)


def cut_power() -> None:
    await_new_rows()
    acknowledged = set(on_board("coracle -n shop logs deployment/till").split())
    require(acknowledged, "the service has acknowledged no row")
    last_write = on_board(f"coracle -n kube-system create configmap cut-{len(acknowledged)} -o name").strip()
    lab("off 1")
    lab("on 1")
    start_node()
    on_board(f"coracle -n kube-system get {last_write}")

    await_new_rows()
    lost = acknowledged - stored_rows()
    require(not lost, f"acknowledged and lost: {lost}")
    print(f"ok: the direct bind has all {len(acknowledged)} acknowledged rows, and the service writes on", flush=True)


def connect() -> Api:
    for name in ("ca.crt", "admin.crt", "admin.key"):
        (LAB / name).write_text(on_board(f"cat /var/lib/coracle/pki/{name}"))
    return Api(ForwardedServer(), admin_tls(LAB), WAIT_SECONDS)


def checksums(api: Api) -> dict[str, str]:
    """Of the contents of the definitions, Secrets, ConfigMaps and Deployments, by UID."""
    found = {}
    for path in (full_objects.DEFINITIONS, "/api/v1/secrets", "/api/v1/configmaps", "/apis/apps/v1/deployments"):
        token = ""
        while True:
            page = api.get(f"{path}?limit=20&continue={quote(token)}")
            for item in page["items"]:
                if item["metadata"].get("namespace") != "kube-system":
                    content = json.dumps([item.get("spec"), item.get("data")], sort_keys=True)
                    found[item["metadata"]["uid"]] = hashlib.sha256(content.encode()).hexdigest()
            if not (token := page["metadata"].get("continue", "")):
                break
    return found


def check_memory() -> None:
    require("Out of memory" not in on_board("dmesg"), "the board has run out of memory")
    status = on_board("grep -E 'VmPeak|VmHWM|RssAnon' /proc/$(ps | awk '/[c]oracle up$/ {print $1}')/status")
    print(*status.split(), flush=True)


def run() -> None:
    start_node()
    start_project()
    cut_power()

    began = time.monotonic()
    on_board("coracle cordon board-1")
    api = connect()
    full_objects.create_all(api)
    before = checksums(api)
    print(f"ok: the full cluster's objects are stored and read in {time.monotonic() - began:.0f} s", flush=True)
    check_memory()

    cut_power()
    require(checksums(api) == before, "objects have changed in the power cut")
    api.create(full_objects.collection(0, "configmaps"), {"metadata": {"name": "after-the-cut"}})
    check_memory()
    print(f"ok: {len(before)} objects are as before the power cut, and the server takes more")


def main() -> None:
    os.chdir(ROOT)
    os.environ.update(BOARD_MEMORY="512M", BOARD_DISK_SIZE="4G", BOARD_CORES="1")
    try:
        lab("start armv7")
        run()
    except Exception:
        print(shell("cross/board/lab.sh run 1 'tail -n 40 /tmp/up.log; dmesg | tail'", check=False))
        raise
    finally:
        lab("stop")


if __name__ == "__main__":
    main()
