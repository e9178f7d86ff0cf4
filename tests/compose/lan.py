"""The servers on the board's LAN: a registry with the images, and a resolver that knows no name."""

import socket
import threading
from http import HTTPStatus
from pathlib import Path

import busybox
import registry
from checks import shell
from lab import Lab
from network import GATEWAY

REGISTRY_URL = f"https://{registry.HOST}"
DNS_PORT = 53
DNS_HEADER_BYTES = 12
# RFC 1035, 4.1.1: a response with recursion and NXDOMAIN, which has one question and no records.
NXDOMAIN_HEADER = bytes.fromhex("8183 0001 0000 0000 0000")


class RetaggingHandler(registry.Handler):
    """Also accepts a manifest, so that a scenario can move a tag."""

    def do_PUT(self) -> None:  # noqa: N802
        tag = self.path.rpartition("/")[2]
        self.server.contents[tag] = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(HTTPStatus.CREATED)
        self.send_header("Content-Length", "0")
        self.end_headers()


def deny_all_names(server: socket.socket) -> None:
    while True:
        query, client = server.recvfrom(4096)
        # The name ends with a zero byte, and its type and class have two bytes each.
        question_end = query.find(b"\0", DNS_HEADER_BYTES) + 5
        server.sendto(query[:2] + NXDOMAIN_HEADER + query[DNS_HEADER_BYTES:question_end], client)


def start_resolver(lab: Lab) -> None:
    """Without it, a lookup of an unknown name would wait for the resolver of this machine."""
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((GATEWAY, DNS_PORT))
    threading.Thread(target=deny_all_names, args=(server,), daemon=True).start()

    (lab.work / "resolv.conf").write_text(f"nameserver {GATEWAY}\n")
    shell(f"mount --bind {lab.work}/resolv.conf /etc/resolv.conf")


def namespace(lab: Lab) -> Path:
    """The LAN's network namespace. A board cannot find it in its own /proc."""
    return lab.work / "lan"


def start(lab: Lab) -> None:
    """Must precede the board's boot, which copies the lab's mounts."""
    server = registry.Registry(lab)
    server.RequestHandlerClass = RetaggingHandler
    busybox.publish(server)

    start_resolver(lab)
    namespace(lab).touch()
    shell(f"mount --bind /proc/self/ns/net {namespace(lab)}")
