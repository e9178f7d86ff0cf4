"""A registry in the lab, which serves images from memory."""

import gzip
import json
import re
import ssl
import threading
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import images
from checks import log, shell
from lab import Lab
from network import GATEWAY

PORT = 5000
HOST = f"{GATEWAY}:{PORT}"
NODE_CONFIG = json.dumps({"configs": {HOST: {"tls": {"insecure_skip_verify": True}}}})
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"


class Registry(ThreadingHTTPServer):
    def __init__(self, lab: Lab) -> None:
        super().__init__((GATEWAY, PORT), Handler, bind_and_activate=False)
        self.contents = {"": b"{}"}  # By tag or digest.

        shell(f"""cd {lab.work}; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
            -subj /CN=registry -keyout registry.key -out registry.crt""")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(lab.work / "registry.crt", lab.work / "registry.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

        # `server_bind` would look up the host's name.
        self.socket.bind(self.server_address)
        self.server_activate()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def publish(self, tag: str, files: images.Files, gzip_level: int = 0) -> str:
        """Adds an image and returns its name."""
        return self.publish_layers(tag, [images.tar(files)], gzip_level)

    def publish_layers(
        self, tag: str, layers: list[bytes], gzip_level: int, config: dict[str, object] | None = None
    ) -> str:
        """Adds an image of these tar archives and returns its name."""
        blobs = [gzip.compress(layer, gzip_level, mtime=0) for layer in layers]
        manifest = {
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": self._add("application/vnd.oci.image.config.v1+json", images.config(layers, config or {})),
            "layers": [self._add("application/vnd.oci.image.layer.v1.tar+gzip", blob) for blob in blobs],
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

    def handle(self) -> None:
        # A node may drop its connection at any time.
        with suppress(OSError):
            super().handle()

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
            self.wfile.write(memoryview(data)[start:])

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        log.info("registry: %s %s", self.client_address[0], format % args)
