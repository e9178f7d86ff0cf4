"""Three calls of the official Python client against the pod `web`. Prints a line for each."""

import hashlib
import json

from kubernetes import client, config
from kubernetes.stream import stream

config.load_kube_config()
api = client.CoreV1Api()
print(api.connect_get_namespaced_pod_proxy_with_path("web:8080", "default", "a/b.txt").strip())


def run(script, tty, channel, data):
    options = {"stdin": True, "stdout": True, "stderr": not tty, "tty": tty, "_preload_content": False}
    socket = stream(api.connect_get_namespaced_pod_exec, "web", "default", command=["sh", "-c", script], **options)
    socket.write_channel(channel, data)
    socket.run_forever(timeout=120)
    return socket.read_stdout(timeout=0).strip()


# As text, so that characters cross the borders of the server's pieces.
text = "ü€" * 4_000_000
digest = run("head -c 20000000 | md5sum", False, 0, text)
print("intact" if digest.startswith(hashlib.md5(text.encode()).hexdigest()) else digest)
print(run("until stty size 2>&1 | grep 33; do sleep 0.1; done", True, 4, json.dumps({"Height": 33, "Width": 111})))
