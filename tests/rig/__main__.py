"""The rig's network, for shell scripts that run in a network and mount namespace of their own."""

import argparse

import network
from checks import shell


def wire(number: int, subnet: str | None) -> None:
    """Creates the namespace nodeNUMBER, whose link ends here as linkNUMBER."""
    namespace = f"/run/netns/node{number}"
    port = f"link{number}"
    shell(f"ip netns add node{number}")
    network.connect(namespace, number, port)

    if subnet:
        shell(f"ip link set {port} nomaster; ip address add {subnet}.254/24 dev {port}")
        network.set_address(namespace, f"{subnet}.1", f"{subnet}.254")
    else:
        network.set_address(namespace, f"{network.NETWORK}.{number}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/rig", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("switch", help="Creates the switch, and prints the first three bytes of its addresses.")
    options = commands.add_parser("wire", help=wire.__doc__)
    options.add_argument("number", type=int)
    options.add_argument("--subnet", metavar="A.B.C", help="a routed subnet for this node, instead of the switch")
    arguments = parser.parse_args()

    if arguments.command == "switch":
        network.create_switch()
        print(network.NETWORK)
    else:
        wire(arguments.number, arguments.subnet)


if __name__ == "__main__":
    main()
