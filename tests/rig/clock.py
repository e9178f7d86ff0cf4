"""A wall clock for each board. x86_64 only.

Linux has no namespace for the wall clock, and libfaketime cannot enter a static program. So the lab's copy of the
binary gets clock.c as its entry point. A board's node, shims and commands then share one offset from their first
instruction on. The machine's clock, the programs in pods and the times of files stay as they are.
"""

import ctypes
import mmap
import os
import re
import struct
from pathlib import Path
from typing import NamedTuple

from checks import require, shell

OFFSET_FILE = "run/clock-offset"
UNITS = {"m": 60, "h": 3600, "d": 86_400, "y": 365 * 86_400}

# From elf(5).
E_ENTRY = 24
E_PHOFF = 32
E_PHNUM = 56
PT_LOAD = 1
PT_NOTE = 4
PT_PHDR = 6
PF_READ_EXECUTE = 5
PROGRAM_HEADER = struct.Struct("<IIQQQQQQ")


class Segment(NamedTuple):
    type: int
    flags: int
    offset: int
    address: int
    physical_address: int
    file_size: int
    memory_size: int
    alignment: int


class Clock:
    """Keeps its offset through power cuts."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self.offset = "+0m"

        file.write_bytes(bytes(8))
        with file.open("r+b") as opened:
            self._seconds = ctypes.c_int64.from_buffer(mmap.mmap(opened.fileno(), 0))

    @property
    def seconds(self) -> int:
        return self._seconds.value

    def set(self, offset: str) -> None:
        """Jumps to an offset from the true time, such as `-2h`."""
        self._seconds.value = int(offset[:-1]) * UNITS[offset[-1]]
        self.offset = offset

    def attach(self, root: Path) -> None:
        (root / OFFSET_FILE).symlink_to(self._file)


def parse_offsets(text: str) -> list[str]:
    offsets = text.split(",")
    if not all(re.fullmatch(r"[-+]\d+[mhdy]", offset) for offset in offsets):
        raise ValueError(text)
    return offsets


def kernel_clock_offset() -> int:
    """Where `clock_gettime` is in the kernel's vDSO."""
    function = ctypes.CDLL("linux-vdso.so.1")["__vdso_clock_gettime"]
    mapping = next(line for line in Path("/proc/self/maps").read_text().splitlines() if "[vdso]" in line)
    return (ctypes.cast(function, ctypes.c_void_p).value or 0) - int(mapping.partition("-")[0], 16)


def compile_vdso(directory: Path, entry_distance: int) -> bytes:
    (directory / "clock.map").write_text("LINUX_2.6 { global: __vdso_clock_gettime; local: *; };")
    # A single read-only segment, so that the file can be mapped as it is.
    (directory / "clock.ld").write_text("""
        PHDRS { all PT_LOAD FILEHDR PHDRS FLAGS(5); dynamic PT_DYNAMIC FLAGS(4); }
        SECTIONS { . = SIZEOF_HEADERS; .dynamic : { *(.dynamic) } :all :dynamic .text : { *(.text*) } :all }""")

    source = Path(__file__).resolve().with_name("clock.c")
    shell(f"""cd {directory}; gcc -O2 -Wall -shared -fPIC -nostdlib -fno-stack-protector -o clock.so '{source}' \
        -Wl,--entry=start,--script=clock.ld,--version-script=clock.map,--hash-style=both,--build-id=none,-z,defs \
        -DOFFSET_FILE='"/{OFFSET_FILE}"' -DENTRY_DISTANCE={entry_distance} \
        -DKERNEL_CLOCK_OFFSET={kernel_clock_offset()}""")
    return (directory / "clock.so").read_bytes()


def page_aligned(number: int) -> int:
    return number + -number % mmap.PAGESIZE


def make_shiftable(binary: Path) -> None:
    """Appends clock.c to the binary. Its program header takes the place of one that the program can run without."""
    require(os.uname().machine == "x86_64", "differing clocks need x86_64")
    program = bytearray(binary.read_bytes())
    (entry,) = struct.unpack_from("<Q", program, E_ENTRY)
    (table,) = struct.unpack_from("<Q", program, E_PHOFF)
    (count,) = struct.unpack_from("<H", program, E_PHNUM)
    headers = slice(table, table + count * PROGRAM_HEADER.size)
    segments = [Segment(*fields) for fields in PROGRAM_HEADER.iter_unpack(program[headers])]

    # A binary with musl has no notes. Its addresses are fixed, so it does not need PT_PHDR.
    spare = [segment for kind in (PT_PHDR, PT_NOTE) for segment in segments if segment.type == kind]
    require(spare, "the binary has no program header to spare")
    segments.remove(spare[-1])

    offset = page_aligned(len(program))
    address = page_aligned(max(segment.address + segment.memory_size for segment in segments))
    vdso = compile_vdso(binary.parent, address - entry)
    segments.append(Segment(PT_LOAD, PF_READ_EXECUTE, offset, address, address, len(vdso), len(vdso), mmap.PAGESIZE))

    (start,) = struct.unpack_from("<Q", vdso, E_ENTRY)
    struct.pack_into("<Q", program, E_ENTRY, address + start)
    program[headers] = b"".join(PROGRAM_HEADER.pack(*segment) for segment in segments)
    binary.write_bytes(program.ljust(offset, b"\0") + vdso)
