"""Answers HTTP, TCP and gRPC probes on one port in a pod's network namespace. Busybox has no gRPC, and would fork."""

import asyncio
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

from lab import CLONE_NEWNET, call_libc

PORT = 8080

# From RFC 9113.
PREFACE_END = b"SM\r\n\r\n"
DATA = 0
HEADERS = 1
SETTINGS = 4
END_STREAM = 1
ACK = 1
END_HEADERS = 4

# A gRPC message of two bytes: HealthCheckResponse{status: SERVING}.
SERVING = b"\0\0\0\0\x02\x08\x01"


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def field(name: bytes, value: bytes) -> bytes:
    """A literal header field (RFC 7541, section 6.2.2)."""
    return bytes([0, len(name)]) + name + bytes([len(value)]) + value


async def answer_grpc(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.readexactly(len(PREFACE_END))
    writer.write(frame(SETTINGS, 0, 0) + frame(SETTINGS, ACK, 0))

    while True:
        header = await reader.readexactly(9)
        await reader.readexactly(int.from_bytes(header[:3]))
        if header[3] == DATA and header[4] & END_STREAM:
            stream = int.from_bytes(header[5:])
            fields = field(b":status", b"200") + field(b"content-type", b"application/grpc")
            trailers = frame(HEADERS, END_HEADERS | END_STREAM, stream, field(b"grpc-status", b"0"))
            writer.write(frame(HEADERS, END_HEADERS, stream, fields) + frame(DATA, 0, stream, SERVING) + trailers)


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
        request = await reader.readuntil(b"\r\n\r\n")
        if request.startswith(b"PRI "):
            await answer_grpc(reader, writer)
        else:
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")
            if not request.startswith(b"GET /close "):
                await reader.read()


def start(namespace: Path) -> None:
    def listen() -> socket.socket:
        with namespace.open("rb") as file:
            call_libc("setns", file.fileno(), CLONE_NEWNET)
        return socket.create_server(("", PORT))

    async def serve(listener: socket.socket) -> None:
        server = await asyncio.start_server(answer, sock=listener)
        await server.serve_forever()

    # Only a short-lived thread enters the namespace.
    with ThreadPoolExecutor(1) as thread:
        listener = thread.submit(listen).result()
    threading.Thread(target=asyncio.run, args=(serve(listener),), daemon=True).start()
