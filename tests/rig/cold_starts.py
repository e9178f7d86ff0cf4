"""Twenty applications on a cluster of one board, and the time until they serve again after a power cut."""

import http.client
import time
from contextlib import closing
from functools import partial

from api import APPS, CORE, Api, is_ready
from board import Board
from card import FAST
from checks import CheckError, eventually, require
from contenders import CARDS, REQUEST_SECONDS, Contender
from manifests import container, controller, template

NODE_PORTS = {f"app{number}": 30000 + number for number in range(20)}
START_SECONDS_MAX = 600
POLL_SECONDS = 0.01
# A lost SYN is repeated only after a second, so the client makes a new connection instead.
CONNECT_SECONDS = 0.05


def require_answer(board: Board, app: str) -> None:
    with closing(http.client.HTTPConnection(board.address, NODE_PORTS[app], timeout=CONNECT_SECONDS)) as connection:
        connection.connect()
        connection.sock.settimeout(REQUEST_SECONDS)
        try:
            connection.request("GET", "/hostname")
            pod = connection.getresponse().read().decode()
        except http.client.HTTPException as error:
            raise CheckError(f"{app}: {error!r}") from error

    # Another pod may have the address that the Service still lists.
    require(pod.startswith(f"{app}-"), f"{pod!r} answers for {app}")


def require_ready(api: Api, restarts: int) -> None:
    for name, pod in api.by_name(f"{CORE}/pods").items():
        require(is_ready(pod), f"{name} is not ready")
        require(pod["status"]["containerStatuses"][0]["restartCount"] >= restarts, f"{name} has its old status")


def await_service(board: Contender, restarts: int) -> None:
    """Waits until the pods' new containers are ready, and answer through their Services."""

    def await_answers() -> None:
        for app in NODE_PORTS:
            eventually(partial(require_answer, board, app), START_SECONDS_MAX, POLL_SECONDS)

    # Endpoints from before the power cut can work for a moment, so the first answers are not the end.
    await_answers()
    eventually(partial(require_ready, board.api(), restarts), START_SECONDS_MAX, 5 * POLL_SECONDS)
    await_answers()


def cut_power(board: Board) -> None:
    """Syncs first, as the kernel would have on a board that ran for longer."""
    board.card.set_speed(FAST)
    eventually(lambda: require(not board.has_unsynced_images(), "an image is not synced"))
    board.run("sync --file-system /var/lib")
    board.switch_off()


def install(board: Contender) -> None:
    """Boots an empty card, and waits until the applications serve."""
    board.card.format()
    board.switch_on(board.copy_programs)
    api = eventually(board.api, pause=0.2)

    probe = {"httpGet": {"path": "/hostname", "port": 80}}
    server = container("httpd -f -h /etc", readinessProbe=probe)
    for app, node_port in NODE_PORTS.items():
        service = {"type": "NodePort", "selector": {"app": app}, "ports": [{"port": 80, "nodePort": node_port}]}
        api.ensure(f"{CORE}/services", {"metadata": {"name": app}, "spec": service})
        api.ensure(f"{APPS}/deployments", controller(template(app, server)))

    await_service(board, restarts=0)


def cold_start(board: Contender, card: str, restarts: int) -> float:
    """Returns the seconds that it took."""
    board.card.set_speed(CARDS[card])
    board.switch_on()
    start = time.monotonic()
    await_service(board, restarts)
    seconds = time.monotonic() - start

    cut_power(board)
    return seconds
