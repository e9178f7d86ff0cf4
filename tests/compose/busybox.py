"""The scenarios' images. Each is a tag of `busybox`, and is made from this machine's static busybox."""

import io
import tarfile
from dataclasses import dataclass, field

import images
from checks import shell
from registry import Registry

# The format of the scenarios names this tag, whatever version the machine has.
DEFAULT_TAG = "1.29"
WWW_DATA = 33
NANOSECONDS = 10**9

DEFAULTS: dict[str, object] = {"Env": ["PATH=/bin"], "Cmd": ["sh"]}
BASE_FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\nwww-data:x:33:33::/var/www:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n",
    "etc/group": "root:x:0:\ndialout:x:20:\nwww-data:x:33:\nvideo:x:44:www-data\nnogroup:x:65534:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
}


@dataclass(frozen=True)
class Variant:
    config: dict[str, object] = field(default_factory=dict)
    files: dict[str, str] = field(default_factory=dict)
    owner: int = 0  # Of the files and their directories.


VARIANTS = {
    DEFAULT_TAG: Variant(),
    "v1": Variant(files={"version": "1\n"}),
    "v2": Variant(files={"version": "2\n"}),
    "entrypoint": Variant(
        {
            "Entrypoint": ["/app/entrypoint"],
            "Cmd": ["echo", "default"],
            "Env": ["PATH=/bin", "MODE=image", "EDITION=community"],
            "WorkingDir": "/app",
        },
        {"app/entrypoint": '#!/bin/sh\necho "entrypoint of $1"\nexec "$@"\n'},
    ),
    "user": Variant({"User": "www-data"}, {"data/seed": "from the image\n"}, WWW_DATA),
    "volume": Variant({"Volumes": {"/data": {}}}, {"data/seed": "from the image\n"}),
    "healthcheck": Variant({"Healthcheck": {"Test": ["CMD-SHELL", "test -e /tmp/ready"], "Interval": NANOSECONDS}}),
    "stopsignal": Variant({"StopSignal": "SIGUSR1"}),
}


class Layer:
    """A tar archive with directories, links and owners."""

    def __init__(self, owner: int = 0) -> None:
        self._owner = owner
        self._buffer = io.BytesIO()
        self._archive = tarfile.TarFile(fileobj=self._buffer, mode="w")

    def add(self, name: str, kind: bytes, mode: int = 0o755, data: bytes = b"", target: str = "") -> None:
        entry = tarfile.TarInfo(name)
        entry.type, entry.mode, entry.size, entry.linkname = kind, mode, len(data), target
        entry.uid = entry.gid = self._owner
        self._archive.addfile(entry, io.BytesIO(data))

    def add_files(self, files: dict[str, str]) -> None:
        for directory in sorted({name.rpartition("/")[0] for name in files} - {""}):
            self.add(directory, tarfile.DIRTYPE)
        for name, text in files.items():
            self.add(name, tarfile.REGTYPE, 0o755 if text.startswith("#!") else 0o644, text.encode())

    def finish(self) -> bytes:
        self._archive.close()
        return self._buffer.getvalue()


def base_layer() -> bytes:
    layer = Layer()
    layer.add("tmp", tarfile.DIRTYPE, 0o1777)
    layer.add("root", tarfile.DIRTYPE, 0o700)
    layer.add("bin", tarfile.DIRTYPE)
    layer.add("bin/busybox", tarfile.REGTYPE, data=images.find_program("busybox").read_bytes())
    for applet in sorted(set(shell("busybox --list").split()) - {"busybox"}):
        layer.add(f"bin/{applet}", tarfile.SYMTYPE, target="busybox")
    layer.add_files(BASE_FILES)
    return layer.finish()


def publish(registry: Registry) -> None:
    base = base_layer()
    for tag, variant in VARIANTS.items():
        layer = Layer(variant.owner)
        layer.add_files(variant.files)
        layers = [base, layer.finish()] if variant.files else [base]
        registry.publish_layers(tag, layers, 0, DEFAULTS | variant.config)
