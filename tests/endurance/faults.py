"""The faults of the storm. docs/develop/testing.md#storm lists them."""

import random
from contextlib import ExitStack

from board import Board
from card import WORN
from checks import eventually, log, shell
from cluster import Cluster
from network import NETWORK
from plan import OFFSETS

DAMAGED_FILES = [
    "store/db/db",
    "store/log/*.log",
    "store/watermark",
    "replica/rows/db",
    "identity/node.*",
    "pki/ca.*",
    "[cmp]*.json",
]
ANY_BOARD = "node*"

FILL = "fallocate -l 2G /var/lib/filler; cat /dev/zero >> /var/lib/filler; sync /var/lib/filler"
# The file has no name, so a power cut leaves nothing.
KEEP_BUSY = """exec 3> /var/lib/busy; rm /var/lib/busy
while [ -e /run/busy ]; do dd if=/dev/zero of=/proc/self/fd/3 bs=1M count=50 conv=fsync; sleep 0.2; done"""


class Fault:
    """One fault at one board. It lasts until `undo` is closed."""

    def __init__(self, cluster: Cluster, board: Board, rng: random.Random, undo: ExitStack) -> None:
        self.cluster = cluster
        self.board = board
        self.rng = rng
        self.undo = undo
        self.other_server = rng.choice([server for server in cluster.servers if server is not board])

    def begin(self, kind: str) -> None:
        board = self.board
        match kind:
            case "deaf":
                self.drop_packets(kind, (ANY_BOARD, board.name))
            case "mute":
                self.drop_packets(kind, (board.name, ANY_BOARD))
            case "isolate":
                self.drop_packets(kind, (ANY_BOARD, board.name), (board.name, ANY_BOARD))
            case "split":
                self.drop_packets(kind, (board.name, self.other_server.name), (self.other_server.name, board.name))
            case "readdress":
                self.change_addresses([board])
            case "renumber":
                self.change_addresses(self.cluster.boards)
            case "power":
                self.cut_power([board])
            case "blackout":
                self.cut_power(self.cluster.boards)
            case "busy":
                self.keep_busy([board])
            case "all-busy":
                self.keep_busy(self.cluster.boards)
            case "worn":
                self.undo.enter_context(board.card.at_speed(WORN))
            case "jump":
                self.move_clock()
            case "glitch":
                self.undo.callback(board.clock.set, board.clock.offset)
                self.move_clock()
            case _ if board.is_on:
                self.begin_while_on(kind)
            case _:
                log.info("the board is off")

    def begin_while_on(self, kind: str) -> None:
        board = self.board
        match kind:
            case "kill":
                board.signal_node("KILL")
            case "freeze":
                board.signal_node("STOP")
                self.undo.callback(board.signal_node, "CONT")
            case "fill":
                board.run(f"sh -c '{FILL}'", check=False)
                self.undo.callback(board.run, "sh -c 'rm -f /var/lib/filler; sync /var/lib'")
            case "damage":
                board.switch_off()
                board.switch_on(self.damage_file)
            case "replace":
                self.cluster.sign_in(self.other_server)
                board.switch_off()
                self.administer(f"node remove {board.name}")
                self.cluster.install(board)
            case "drain":
                self.administer(f"cordon {board.name}")
                self.undo.callback(self.administer, f"uncordon {board.name}")
                # The next fault does not wait until the pods have gone.
                self.cluster.admin.coracle(f"drain {board.name} --ignore-daemonsets --timeout 1s", check=False)
            case "rollout":
                self.administer("rollout restart deployment/web statefulset/db")
            case _:
                raise ValueError(kind)

    def administer(self, command: str) -> None:
        eventually(lambda: self.cluster.admin.coracle(command))

    def drop_packets(self, table: str, *links: tuple[str, str]) -> None:
        table += self.board.name
        rules = "".join(f'iifname "{source}" oifname "{target}" drop; ' for source, target in links)
        log.info("%s", rules)
        shell(f"nft 'table bridge {table} {{ chain links {{ type filter hook forward priority 0; {rules}}}; }}'")
        self.undo.callback(shell, f"nft delete table bridge {table}")

    def change_addresses(self, boards: list[Board]) -> None:
        for board in boards:
            host = int(board.address.rpartition(".")[2])
            board.address = f"{NETWORK}.{(host + 10) % 250}"
            if board.is_on:
                board.configure_link()

    def cut_power(self, boards: list[Board]) -> None:
        for board in boards:
            if board.is_on:
                board.switch_off()
                self.undo.callback(board.switch_on)

    def keep_busy(self, boards: list[Board]) -> None:
        for board in boards:
            if board.is_on:
                (board.root / "run/busy").touch()
                board.run(f"setsid --fork sh -c '{KEEP_BUSY}' > /dev/null 2>&1")
                self.undo.callback(board.run, "rm -f /run/busy")

    def move_clock(self) -> None:
        in_use = {board.clock.offset for board in self.cluster.boards}
        self.board.clock.set(self.rng.choice([offset for offset in OFFSETS if offset not in in_use]))
        log.info("the clock of %s is now at %s", self.board.name, self.board.clock.offset)

    def damage_file(self) -> None:
        paths = sorted(path for pattern in DAMAGED_FILES for path in self.board.data.glob(pattern))
        path = self.rng.choice(paths)
        position = self.rng.randrange(len(path.read_bytes().rstrip(b"\0")) or 1)

        with path.open("r+b") as file:
            file.seek(position)
            if self.rng.choice([True, False]):
                file.truncate()
            else:
                file.write(b"\xa5")
        log.info("damaged %s at byte %d", path.relative_to(self.board.data), position)
