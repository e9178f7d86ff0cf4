"""A registry in the lab, which serves images from memory."""

import gzip
import json
import re
import threading
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import images
from checks import log
from lab import GATEWAY

HOST = "registry.test"
PORT = 5000
MIRRORS = json.dumps({"mirrors": {HOST: {"endpoint": [f"http://{GATEWAY}:{PORT}"]}}})
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"


class Registry(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__((GATEWAY, PORT), Handler, bind_and_activate=False)
        self.contents = {"": b"{}"}  # By tag or digest.

        # `server_bind` would look up the host's name.
        self.socket.bind(self.server_address)
        self.server_activate()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def publish(self, tag: str, files: images.Files) -> str:
        """Adds an image and returns its name."""
        layer = images.tar(files)
        manifest = {
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": self._add("application/vnd.oci.image.config.v1+json", images.config(layer)),
            "layers": [self._add("application/vnd.oci.image.layer.v1.tar+gzip", gzip.compress(layer, 0))],
        }

        self.contents[tag] = json.dumps(manifest).encode()
        self._add(MANIFEST_TYPE, self.contents[tag])
        return f"{HOST}/image:{tag}"

    def _add(self, media_type: str, data: bytes) -> dict[str, object]:
        digest = images.digest(data)
        self.contents[digest] = data
        return {"mediaType": media_type, "digest": digest, "size": len(data)}


class Handler(BaseHTTPRequestHandler):
    server: Registry

    def do_GET(self) -> None:
        reference = self.path.partition("?")[0].rpartition("/")[2]
        data = self.server.contents.get(reference)
        if data is None:
            self.send_error(HTTPStatus.NOT_FOUND)
            return

        resumed = re.fullmatch(r"bytes=(\d+)-", self.headers.get("Range", ""))
        start = int(resumed[1]) if resumed else 0
        self.send_response(HTTPStatus.PARTIAL_CONTENT if resumed else HTTPStatus.OK)
        self.send_header("Content-Length", str(len(data) - start))
        if resumed:
            self.send_header("Content-Range", f"bytes {start}-{len(data) - 1}/{len(data)}")
        if "/manifests/" in self.path:
            self.send_header("Content-Type", MANIFEST_TYPE)
            self.send_header("Docker-Content-Digest", images.digest(data))
        self.end_headers()

        if self.command == "GET":
            with suppress(ConnectionError):
                self.wfile.write(memoryview(data)[start:])

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        log.info("registry: %s %s", self.client_address[0], format % args)
