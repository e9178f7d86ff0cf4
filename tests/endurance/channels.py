"""Exec, attach and port-forward: numbered channels in a WebSocket (RFC 6455, with `v4.channel.k8s.io`)."""

import base64
import ssl
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO

from api import Api
from checks import require

STDIN = 0
STDOUT = 1
STATUS = 3
FORWARDED_DATA = 0

FINAL = 0x80
MASKED = 0x80
BINARY = 2
CLOSE = 8
# These lengths announce a longer one, of so many bytes.
EXTENDED_LENGTHS = {126: 2, 127: 8}


class Channels:
    def __init__(self, socket: ssl.SSLSocket, reader: BinaryIO) -> None:
        self._socket = socket
        self._reader = reader
        self._received: dict[int, bytes] = defaultdict(bytes)

    def send(self, channel: int, data: bytes) -> None:
        """Sends up to 124 bytes, with a mask of zeros."""
        self._socket.sendall(bytes([FINAL | BINARY, MASKED | (len(data) + 1), 0, 0, 0, 0, channel]) + data)

    def expect(self, channel: int, wanted: bytes) -> None:
        while wanted not in self._received[channel]:
            header = self._reader.read(2)
            is_open = len(header) == 2 and header[0] != FINAL | CLOSE
            require(is_open, f"the stream has ended with {header!r}, without {wanted!r}: {dict(self._received)}")

            length = header[1]
            if length in EXTENDED_LENGTHS:
                length = int.from_bytes(self._reader.read(EXTENDED_LENGTHS[length]))
            payload = self._reader.read(length)
            if header[0] == FINAL | BINARY and payload:
                self._received[payload[0]] += payload[1:]


@contextmanager
def connect(api: Api, path: str) -> Iterator[Channels]:
    """The connection is dropped afterwards, without a closing handshake."""
    request = [
        f"GET {path} HTTP/1.1",
        f"Host: {api.board.address}",
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        f"Sec-WebSocket-Key: {base64.b64encode(bytes(16)).decode()}",
        "Sec-WebSocket-Protocol: v4.channel.k8s.io",
    ]
    with api.open_socket() as socket, socket.makefile("rb") as reader:
        socket.sendall("\r\n".join([*request, "", ""]).encode())
        status = reader.readline()
        require(b" 101 " in status, f"{api.board.name}{path}: {status!r}")

        while reader.readline().strip():
            pass
        yield Channels(socket, reader)
