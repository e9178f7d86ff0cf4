"""A client of the Container Runtime Interface. Messages are dictionaries by field number, and curl carries them."""

import re
import struct
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from checks import TIMEOUT_SECONDS, CheckError, require

Message = dict[int, Any]

FRAME = struct.Struct(">BI")
LENGTH_DELIMITED = 2


class RefusalError(CheckError):
    """The runtime has answered with an error."""


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def encode(message: Message) -> bytes:
    encoded = b""
    for field, values in message.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                encoded += varint(field << 3) + varint(value)
            else:
                data = value.encode() if isinstance(value, str) else encode(value)
                encoded += varint(field << 3 | LENGTH_DELIMITED) + varint(len(data)) + data
    return encoded


def call(socket: Path, method: str, request: Message) -> str:
    """Returns the ID if the response consists of one."""
    body = encode(request)
    command = f"""curl --silent --show-error --max-time {TIMEOUT_SECONDS} --http2-prior-knowledge --unix-socket {socket}
        --header content-type:application/grpc --dump-header /dev/stderr --data-binary @-
        http://localhost/runtime.v1.{method}"""
    done = subprocess.run(command.split(), input=FRAME.pack(0, len(body)) + body, capture_output=True, check=False)

    headers = done.stderr.decode()
    if refusal := re.search(r"grpc-message: (\S.*)\r", headers):
        raise RefusalError(unquote(refusal[1]))
    require("grpc-status: 0" in headers, f"{method}: {headers}")
    # The field's number and length take a byte each.
    return done.stdout[FRAME.size + 2 :].decode(errors="replace")
