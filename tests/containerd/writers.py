"""Turns a directory into a layer with one of several real tar writers."""

import gzip
import io
import os
import subprocess
import tarfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from checks import require, shell

# Gets a directory and the names to include, parents first.
Writer = Callable[[Path, list[str]], bytes]


def run_tar(command: str, root: Path, names: list[str]) -> bytes:
    # A writer that omits what its format cannot hold reports a failure, but its archive is valid.
    done = subprocess.run(
        [*command.split(), "--no-recursion", "-cf", "-", *names], cwd=root, capture_output=True, check=False
    )
    require(done.stdout, f"{command}: {done.stderr!r}")
    return done.stdout


def python_tar(tar_format: int, root: Path, names: list[str]) -> bytes:
    def add_attributes(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        path = root / entry.name
        entry.pax_headers = {
            f"SCHILY.xattr.{name}": os.fsdecode(os.getxattr(path, name, follow_symlinks=False))
            for name in os.listxattr(path, follow_symlinks=False)
        }
        return entry

    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tar_format) as archive:
        for name in names:
            archive.add(root / name, name, recursive=False, filter=add_attributes)
    return buffer.getvalue()


def umoci(root: Path, _names: list[str]) -> bytes:
    """Go's writer. It takes the whole directory, except for whiteouts."""
    shell(f"""cd {root.parent}; find {root} -name '.wh.*' -delete
        umoci init --layout oci; umoci new --image oci:a; umoci insert --image oci:a {root} /""")
    blobs = (path.read_bytes() for path in root.parent.glob("oci/blobs/sha256/*"))
    return gzip.decompress(next(blob for blob in blobs if not blob.startswith(b"{")))


GNU_PAX = "tar --format=posix --xattrs --xattrs-include=*"
COMMANDS = [
    "tar --format=v7",
    "tar --format=ustar",
    "tar --format=oldgnu",
    "tar --format=gnu --sparse",
    f"{GNU_PAX} --acls --pax-option=comment=global",
    *(f"{GNU_PAX} --sparse --sparse-version={version}" for version in ("0.0", "0.1", "1.0")),
    *(f"bsdtar --format={name}" for name in ("v7", "ustar", "gnutar", "pax", "paxr")),
    "busybox tar",
]
WRITERS: dict[str, Writer] = {
    **{command: partial(run_tar, command) for command in COMMANDS},
    "tarfile, GNU": partial(python_tar, tarfile.GNU_FORMAT),
    "tarfile, PAX": partial(python_tar, tarfile.PAX_FORMAT),
    "umoci": umoci,
}
