#!/usr/bin/env python3
"""Serves a file by FUSE so that each flush takes a fixed time, as on an SD card. A loop device on it is the card.

usage: slow_flush.py IMAGE POINT MILLISECONDS      as root; it ends when POINT is unmounted

The layouts are those of `linux/fuse.h`, version 7.31.
"""

import ctypes
import errno
import os
import stat
import struct
import sys
import time
from pathlib import Path

GETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, INIT = 3, 14, 15, 16, 18, 20, 26
WITHOUT_ANSWER = {2, 36, 42}
REQUEST_BYTES_MAX = 128 << 10
BIG_WRITES, DIRECT_IO = 1 << 5, 1
HEADER_BYTES, WRITE_HEADER_BYTES = 40, 80


def mount(point: str) -> int:
    device = os.open("/dev/fuse", os.O_RDWR)
    Path(point).touch()
    options = f"fd={device},rootmode=100600,user_id=0,group_id=0,max_read={REQUEST_BYTES_MAX}"
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"card", point.encode(), b"fuse", 0, options.encode()) != 0:
        raise OSError(ctypes.get_errno(), "cannot mount", point)
    return device


def answer(opcode: int, request: bytes, image: int, flush_seconds: float) -> bytes | None:
    """Returns None for an operation that is not supported."""
    if opcode in (READ, WRITE):
        _, offset, size = struct.unpack_from("=QQI", request, HEADER_BYTES)
        if opcode == READ:
            return os.pread(image, size, offset)
        return struct.pack("=I4x", os.pwrite(image, request[WRITE_HEADER_BYTES:], offset))
    if opcode == FSYNC:
        time.sleep(flush_seconds)
        return b""
    if opcode == INIT:
        return struct.pack("=IIII4xI40x", 7, 31, 0, BIG_WRITES, REQUEST_BYTES_MAX)
    if opcode == GETATTR:
        return struct.pack("=16xQQ44xII20x", 1, os.fstat(image).st_size, stat.S_IFREG | 0o600, 1)
    if opcode == OPEN:
        return struct.pack("=8xI4x", DIRECT_IO)
    return b"" if opcode == RELEASE else None


def main() -> None:
    path, point, milliseconds = sys.argv[1:]
    image = os.open(path, os.O_RDWR)
    device = mount(point)
    if os.fork():
        return

    while True:
        try:
            request = os.read(device, 2 * REQUEST_BYTES_MAX)
        except OSError as error:
            if error.errno == errno.ENODEV:
                return
            raise
        _, opcode, unique = struct.unpack_from("=IIQ", request)
        if opcode not in WITHOUT_ANSWER:
            body = answer(opcode, request, image, float(milliseconds) / 1000)
            code = -errno.ENOSYS if body is None else 0
            os.write(device, struct.pack("=IiQ", 16 + len(body or b""), code, unique) + (body or b""))


if __name__ == "__main__":
    main()
