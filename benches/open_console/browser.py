"""Headless Chromium with one tab, driven through its debugging pipe."""

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path

from api import Json
from checks import eventually, require

# Chromium reads messages from file descriptor 3 and writes them to 4.
START = 'exec chromium "$@" 3<&0 4>&1 < /dev/null > /dev/null 2>&1'
FLAGS = """--headless --no-sandbox --disable-gpu --disable-quic --no-first-run --disable-background-networking
    --disable-component-update --disable-sync --ignore-certificate-errors --remote-debugging-pipe"""


class Browser:
    def __init__(self, profile: Path, cleanup: ExitStack) -> None:
        command = ["sh", "-c", START, "sh", *FLAGS.split(), "--window-size=1360,800", f"--user-data-dir={profile}"]
        self._process = cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        cleanup.callback(self._process.terminate)

        self._session: Json = {}
        tab = self._call("Target.createTarget", url="about:blank")
        self._session = self._call("Target.attachToTarget", flatten=True, **tab)

    def _call(self, method: str, **parameters: object) -> Json:
        requests, answers = self._process.stdin, self._process.stdout
        assert requests and answers
        requests.write(json.dumps({"id": 1, "method": method, "params": parameters} | self._session).encode() + b"\0")
        requests.flush()

        # Events have no ID.
        message: Json = {}
        while "id" not in message:
            text = bytearray()
            while (byte := answers.read(1)) != b"\0":
                require(byte, "Chromium has ended")
                text += byte
            message = json.loads(text)
        require("result" in message, f"{method}: {message}")
        return dict(message["result"])

    def evaluate(self, script: str) -> str:
        return str(self._call("Runtime.evaluate", expression=script)["result"].get("value", ""))

    def open(self, address: str) -> None:
        self._call("Page.navigate", url=address)

    def see(self, text: str) -> None:
        shown = "document.hidden ? '' : document.body.innerText"
        eventually(lambda: require(text in self.evaluate(shown), f"the page lacks {text!r}"))
