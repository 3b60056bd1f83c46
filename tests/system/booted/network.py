"""The hosts' networks: bridges in a network namespace that leads nowhere else."""

import contextlib
import ctypes
import enum
import os
import subprocess
from collections.abc import Iterable, Iterator

from . import timeline

CLONE_NEWNET = 0x40000000
FLOATING_ADDRESS = "192.0.2.10"
# The last byte of the test's own addresses.
CLIENT_NUMBER = 100


class Network(enum.Enum):
    """In the order of a host's interfaces. guest/prepare-host has the same addresses."""

    # What Holdfast, its clients and its storage use.
    LAN = "192.0.2"
    # For the test's commands.
    CONTROL = "203.0.113"

    @property
    def bridge(self) -> str:
        return self.name.lower()

    def address(self, number: int) -> str:
        return f"{self.value}.{number}"

    def mac_address(self, number: int) -> str:
        return f"02:00:00:00:{list(Network).index(self):02x}:{number:02x}"

    def port(self, number: int) -> str:
        return f"{self.bridge}{number}"


def ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


def call_libc(function: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def private_networks() -> Iterator[None]:
    """Moves this thread, and the threads and processes that it starts, into a new namespace with the bridges."""
    with open("/proc/thread-self/ns/net") as original:
        call_libc("unshare", CLONE_NEWNET)
        try:
            ip("link set lo up")
            for network in Network:
                ip(
                    f"link add {network.bridge} address {network.mac_address(CLIENT_NUMBER)} up type bridge",
                    f"address add {network.address(CLIENT_NUMBER)}/24 dev {network.bridge}",
                )
            yield
        finally:
            call_libc("setns", original.fileno(), CLONE_NEWNET)


def add_ports(number: int) -> None:
    for network in Network:
        port = network.port(number)
        ip(f"tuntap add {port} mode tap", f"link set {port} master {network.bridge} up")


def plug_in_namespace(number: int, pid: int) -> str:
    """Gives the network namespace of a process the interface eth0 on the LAN, and returns its address."""
    address = Network.LAN.address(number)
    ip(f"link add {Network.LAN.port(number)} master {Network.LAN.bridge} up type veth peer name eth0 netns {pid}")
    setup = f"ip address add {address}/24 dev eth0; ip link set eth0 up"
    subprocess.run(["nsenter", f"--target={pid}", "--net", "sh", "-ec", setup], check=True)
    return address


def unplug(number: int) -> None:
    timeline.info("host%d is unplugged", number)
    ip(f"link set {Network.LAN.port(number)} nomaster")


def plug_in(number: int) -> None:
    timeline.info("host%d is plugged in", number)
    ip(f"link set {Network.LAN.port(number)} master {Network.LAN.bridge}")


def set_switch(is_on: bool) -> None:
    timeline.info("the switch is %s", "on" if is_on else "off")
    ip(f"link set {Network.LAN.bridge} {'up' if is_on else 'down'}")


def block_port(number: int, tcp_port: int) -> None:
    """Lets the switch drop the host's packets from and to a port, until `unblock_ports`."""
    timeline.info("port %d of host%d is blocked", tcp_port, number)
    ends = [(interface, end) for interface in ("iifname", "oifname") for end in ("sport", "dport")]
    # The tunnel of a mirror has the same port in UDP.
    for protocol in ("tcp", "udp"):
        drop(f"{interface} {Network.LAN.port(number)} {protocol} {end} {tcp_port}" for interface, end in ends)


def block_service(tcp_port: int) -> None:
    """Cuts all hosts off from a port of another host or of the test itself, until `unblock_ports`."""
    timeline.info("port %d is blocked", tcp_port)
    drop([f"tcp dport {tcp_port}"], hook="prerouting")


def block_incoming(number: int, tcp_port: int) -> None:
    """As the host's own firewall would: its own connections pass."""
    timeline.info("host%d accepts no connections at port %d", number, tcp_port)
    drop([f"oifname {Network.LAN.port(number)} tcp dport {tcp_port}"])


def drop(conditions: Iterable[str], hook: str = "forward") -> None:
    rules = "\n".join(f"{condition} drop" for condition in conditions)
    table = f"table bridge faults {{\nchain {hook} {{\ntype filter hook {hook} priority 0\n{rules}\n}}\n}}\n"
    subprocess.run(["nft", "--file", "-"], input=table, text=True, check=True)


def unblock_ports() -> None:
    timeline.info("no port is blocked")
    subprocess.run(["nft", "delete", "table", "bridge", "faults"], check=True)
