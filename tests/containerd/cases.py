"""An image and the container that runs it, made from a seed."""

from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import archives
from api import Json
from checks import shell

PROBE = "/bin/probe"

PASSWD = b"""root:x:0:0::/root:/bin/sh
# A comment.

web:x:33:34::/srv:/bin/sh
web:x:35:36::/second:/bin/sh
homeless:x:40:40:::
short:x:41:42
 indented:x:43:44::/indented:/bin/sh
911:x:45:46::/numeric:/bin/sh
"""
NAMESAKE_GROUP = 37
GROUP = b"root:x:0:\nwheel:x:10:root\nweb:x:%d:web\nlog:x:50:short,web\r\n#old:x:51:web\n8:x:52:\n" % NAMESAKE_GROUP
USERS = [
    *[None, "", "root", "0", "0:0", "web", "33", "35", "web:log", "33:50", "web:7", "7:log", "7:8", "911", "911:"],
    *["web:", ":50", "033", "homeless", "short", "indented", "65534:65534", "2000000", "absent", "web:absent"],
]
VARIABLES = [
    "A=1",
    "A=2",
    "B=",
    "C=x=y",
    "D=two\nlines",
    "E=$(A) $A",
    "F",
    "a.b-c=ü",
    "HOME=/own",
    "HOME=",
    "PATH=/bin",
]
DIRECTORIES = [None, None, "", "/", "/", "/bin/", "/new/deep", "/new/deep", "/bin/../new", "//bin", "/bin/.", "new"]
COMMANDS: list[tuple[list[str] | None, list[str] | None]] = [
    ([PROBE], None),
    ([PROBE, "$(A)"], ["", "two words"]),
    (["probe"], [""]),
    (None, [PROBE]),
    ([], ["probe", "ü"]),
    ([""], [PROBE, "x"]),
]
OVERRIDES: dict[str, list[Any]] = {
    "command": [[PROBE, "command"]],
    "args": [[PROBE, "args"]],
    "workingDir": ["/of/pod"],
    "env": [[{"name": "A", "value": "pod"}]],
    "securityContext": [{"runAsUser": 33}, {"runAsUser": 7}, {"runAsUser": 33, "runAsGroup": 9}],
}


@dataclass
class Case:
    name: str
    writers: list[str]
    layers: list[bytes]
    config: Json
    container: Json  # Fields of a pod's container.

    @property
    def user(self) -> object:
        return self.config.get("User") or self.config.get("user")


def probe_layer(work: Path) -> bytes:
    shell(f"cc -static -O2 -s -o {work}/probe '{Path(__file__).with_name('probe.c')}'")
    return archives.entry(PROBE, data=(work / "probe").read_bytes(), mode=0o4755)


def generate(seed: int, base: bytes, work: Path) -> Case:
    random = Random(seed)
    container = {field: random.choice(values) for field, values in OVERRIDES.items() if random.random() < 0.15}
    case = Case(f"seed-{seed}", [], [base], image_config(random), container)

    if random.random() < 0.9:
        case.layers.append(archives.entry("etc/passwd", data=PASSWD) + archives.entry("etc/group", data=GROUP))
    for _ in range(random.randint(1, 3)):
        writer, layer = archives.from_directory(random, work)
        case.writers.append(writer)
        case.layers.append(layer)

    if seed % 3 == 0:
        name = list(archives.ODD_LAYERS)[seed // 3 % len(archives.ODD_LAYERS)]
        case.writers.append(name)
        case.layers += archives.ODD_LAYERS[name]
    return case


def image_config(random: Random) -> Json:
    entrypoint, command = random.choice(COMMANDS)
    config = {
        "Entrypoint": entrypoint,
        "Cmd": command,
        "Env": random.sample(VARIABLES, random.randint(0, 4)) or None,
        "User": random.choice(USERS) if random.random() < 0.6 else None,
        "WorkingDir": random.choice(DIRECTORIES) if random.random() < 0.5 else None,
    }
    return {name.lower(): value for name, value in config.items()} if random.random() < 0.05 else config
