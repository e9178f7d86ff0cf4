"""Random layers. They draw from few names, so that they replace and hide each other's files."""

import os
import stat
import struct
import tarfile
import tempfile
from pathlib import Path
from random import Random

from writers import WRITERS

NAMES = [*"aaabbbcc", "two words", "new\nline", "grüße", os.fsdecode(b"latin\xe9"), "n" * 99, "long\n" * 30]
OWNERS = [0, 0, 0, 1, 1000, 65534, 2_097_151, 3_000_000]
MODES = [0o755, 0o755, 0o644, 0o600, 0, 0o4755, 0o2775, 0o1777]
NANOSECONDS = [0, 10**9, 10**18, 10**18, 1_234_567_890_123_456_789, -86_400 * 10**9, 9 * 10**18]
DEVICES = [(stat.S_IFCHR, 1, 3), (stat.S_IFCHR, 1, 9), (stat.S_IFCHR, 5, 1), (stat.S_IFBLK, 240, 0)]
KINDS = {"directory": 12, "file": 12, "sparse": 2, "symlink": 4, "link": 4, "fifo": 1, "device": 1, "whiteout": 5}

# Besides the usual entries, user 10 may read.
ACL = struct.pack("<I" + "HHi" * 5, 2, 1, 7, -1, 2, 4, 10, 4, 5, -1, 16, 5, -1, 32, 5, -1)
ATTRIBUTES = [
    ("user.text", b"two\nlines=1\n"),
    ("user.binary", bytes(range(256))),
    ("user.empty", b""),
    ("user.overlay.opaque", b"y"),
    ("trusted.overlay.opaque", b"y"),
    ("security.capability", struct.pack("<5I", 0x0200_0001, 0x0A, 0, 0, 0)),
    ("security.label", b"x"),
    ("system.posix_acl_access", ACL),
]


def create(random: Random, path: Path, earlier: list[Path]) -> Path:
    """Creates a file of any type, or a whiteout for it."""
    linkable = [other for other in earlier if not is_directory(other) and not other.name.startswith(".wh.")]
    match random.choices(list(KINDS), list(KINDS.values()))[0]:
        case "directory":
            path.mkdir()
        case "sparse":
            with path.open("wb") as file:
                for segment in range(random.choice([0, 1, 30])):
                    file.seek(segment * 16_384 + 8192)
                    file.write(random.randbytes(9))
                file.truncate(random.choice([file.tell(), 600_000]))
        case "symlink":
            path.symlink_to(random.choice(["", "", "/", "../../../"]) + random.choice(NAMES))
        case "link" if linkable:
            os.link(random.choice(linkable), path, follow_symlinks=False)
        case "fifo":
            os.mkfifo(path)
        case "device":
            kind, major, minor = random.choice(DEVICES)
            os.mknod(path, kind, os.makedev(major, minor))
        case "whiteout":
            path = path.with_name(".wh." + random.choice([path.name, path.name, ".wh..opq"]))
            path.touch()
        case _:
            path.write_bytes(random.randbytes(random.choice([0, 1, 511, 512, 513, 70_000])))
    return path


def is_directory(path: Path) -> bool:
    return stat.S_ISDIR(path.lstat().st_mode)


def set_metadata(random: Random, path: Path) -> None:
    os.lchown(path, random.choice(OWNERS), random.choice(OWNERS))
    if not path.is_symlink():
        path.chmod(random.choice(MODES))
        if (path.is_file() or path.is_dir()) and random.random() < 0.3:
            os.setxattr(path, *random.choice(ATTRIBUTES))
    os.utime(path, ns=(0, random.choice(NANOSECONDS)), follow_symlinks=False)


def from_directory(random: Random, work: Path) -> tuple[str, bytes]:
    """Returns the writer's name and the layer."""
    with tempfile.TemporaryDirectory(dir=work) as directory:
        root = Path(directory, "root")
        root.mkdir()
        paths = [root]
        for _ in range(random.randint(3, 25)):
            path = random.choice([path for path in paths if is_directory(path)]) / random.choice(NAMES)
            if path not in paths and path.with_name(f".wh.{path.name}") not in paths:
                paths.append(create(random, path, paths))
        for path in paths:
            set_metadata(random, path)

        # Many builders write no entries for parents.
        omitted = random.choice([0, 0, 0.5])
        listed = [path for path in paths if path == root or not is_directory(path) or random.random() >= omitted]
        prefix = random.choice(["", "./"])
        writer = random.choice(list(WRITERS))
        return writer, WRITERS[writer](root, [f"{prefix}{path.relative_to(root)}" for path in listed])


def entry(name: str, kind: bytes = tarfile.REGTYPE, data: bytes = b"", **fields: object) -> bytes:
    header = tarfile.TarInfo(name)
    header.type = kind
    header.size = len(data)
    for field, value in fields.items():
        setattr(header, field, value)
    return header.tobuf(tarfile.PAX_FORMAT) + data + bytes(-len(data) % tarfile.BLOCKSIZE)


FILE = entry("odd/file", data=b"text")
# Stacks of layers that no directory gives. None has an end marker.
ODD_LAYERS = {
    "no padding": [FILE.rstrip(b"\0")],
    "half the padding": [FILE[:-200]],
    "truncated content": [FILE.rstrip(b"\0")[:-1]],
    "text after the end": [FILE + bytes(1024) + b"text"],
    "no entries": [bytes(1024), b""],
    "repeated layer": [FILE, entry("odd/.wh.file"), FILE],
    "repeated file": [FILE + entry("odd/file", data=b"second")],
    "repeated directory": [entry("odd", tarfile.DIRTYPE, mtime=1) + FILE + entry("odd", tarfile.DIRTYPE, mtime=2)],
    "file over directory": [FILE + entry("odd")],
    "unclean paths": [entry("/odd//./one") + entry("odd/gone/../two")],
    "path above the root": [entry("../odd")],
    "root as a file": [entry(".") + FILE],
    "untyped directory": [entry("odd/", tarfile.AREGTYPE) + FILE],
    "directory with a size": [entry("odd", tarfile.DIRTYPE, size=4096) + FILE],
    "link with a size": [FILE + entry("link", tarfile.LNKTYPE, linkname="/odd/file", size=4) + entry("next")],
    "link with another owner": [FILE + entry("link", tarfile.LNKTYPE, linkname="odd/file", uid=5, mode=0o700, mtime=9)],
    "link to a lower layer": [FILE, entry("link", tarfile.LNKTYPE, linkname="odd/file")],
    "path through a link": [entry("real", tarfile.DIRTYPE) + entry("odd", tarfile.SYMTYPE, linkname="/real") + FILE],
    "path through a lower link": [entry("real/old") + entry("odd", tarfile.SYMTYPE, linkname="real"), FILE],
    "whiteout, then directory": [FILE, entry(".wh.odd") + entry("odd", tarfile.DIRTYPE)],
    "file, then whiteout": [FILE + entry("odd/.wh.file")],
    "whiteout of overlayfs": [FILE, entry("odd/file", tarfile.CHRTYPE)],
    "files of aufs": [entry(".wh..wh.aufs") + entry(".wh..wh.plnk", tarfile.DIRTYPE) + entry(".wh..wh.plnk/1")],
    "negative owner": [entry("odd", uid=-2, gid=-2)],
    "empty records": [entry("odd", pax_headers={"path": "", "uid": ""})],
    "foreign attribute": [entry("odd", pax_headers={"SCHILY.xattr.com.apple.provenance": "\1\n"})],
    "unknown type": [entry("label", b"V") + FILE],
}
