"""A switch that leads nowhere, and the boards' links. A namespace is given as the path of its file."""

from checks import shell

# The recorded data of earlier releases has these addresses.
NETWORK = "10.98.213"
GATEWAY = f"{NETWORK}.254"


def create_switch() -> None:
    shell(f"""
        ip link set lo up
        ip link add switch up address 02:00:00:00:00:fe type bridge
        ip address add {GATEWAY}/24 dev switch""")


def connect(namespace: str, number: int, port: str) -> None:
    """Gives board `number` an eth0, whose other end is `port` on the switch."""
    peer = f"eth0 address 02:00:00:00:00:{number:02x} netns {namespace}"
    shell(f"ip link add {port} up master switch type veth peer {peer}")


def set_address(namespace: str, address: str, gateway: str = GATEWAY) -> None:
    shell(f"""nsenter --net={namespace} ip -batch - <<END
        link set lo up
        link set eth0 up
        address flush eth0 scope global
        address add {address}/24 dev eth0
        route replace default via {gateway}\nEND""")
