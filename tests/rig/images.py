"""Container images, made from the programs of this machine."""

import hashlib
import io
import json
import os
import re
import shutil
import tarfile
from pathlib import Path

from checks import CheckError, shell

SHELL = "test.local/shell:1"
SHELL_TAGS = [SHELL, "test.local/shell:2"]

Files = dict[str, bytes]


def digest(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def tar(files: Files) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as output:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            entry.mode = 0o755
            output.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()


def find_program(name: str) -> Path:
    path = shutil.which(name)
    if path is None:
        raise CheckError(f"{name} is not installed")
    return Path(path)


def shell_files() -> Files:
    """A static busybox, whose shell runs the other applets without links."""
    return {"bin/sh": find_program("busybox").read_bytes(), "www/index.html": b"ok\n"}


def program_files(name: str) -> Files:
    """A program with its libraries."""
    program = find_program(name)
    libraries = re.findall(r"\s/(\S+)", shell(f"ldd '{program}'", check=False))
    return {f"bin/{name}": program.read_bytes()} | {path: Path("/", path).read_bytes() for path in libraries}


def config(layers: list[bytes], defaults: dict[str, object]) -> bytes:
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
    rootfs = {"type": "layers", "diff_ids": [digest(layer) for layer in layers]}
    return json.dumps({"architecture": architecture, "os": "linux", "config": defaults, "rootfs": rootfs}).encode()


def archive(tags: list[str], files: Files, command: tuple[str, ...] = ()) -> bytes:
    """An image as `docker save` writes it."""
    layer = tar(files)
    configuration = config([layer], {"Cmd": command} if command else {})
    manifest = json.dumps([{"Config": "config.json", "RepoTags": tags, "Layers": ["layer.tar"]}])
    return tar({"layer.tar": layer, "config.json": configuration, "manifest.json": manifest.encode()})
