"""Hosts with strict firewalls and an IPv6 address, between which the connections of a floating address move."""

import contextlib
import itertools
import os
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

from ..booted.network import CLIENT_NUMBER, Network, ip
from ..cluster import NODES, Cluster
from ..processes import run
from ..programs.faults import PLANNED_STOPS
from ..programs.floating_share import FloatingShare, Switch

STOPS = int(os.environ.get("HANDOVER_STOPS", "6"))
FLOATING_IPV6 = "2001:db8::10"
FIREWALL = """table inet host {
    chain input {
        type filter hook input priority 0; policy drop
        iif lo accept
        meta l4proto ipv6-icmp accept
        ct state invalid drop
        ct state established,related accept
        tcp dport { 445, %d } ct state new accept
    }
}"""


class GuardedSwitch(Switch):
    """Each host has a stateful firewall, and an IPv6 address."""

    def __init__(self, exits: contextlib.ExitStack) -> None:
        super().__init__(exits)
        ip(f"address add 2001:db8::{CLIENT_NUMBER}/64 dev {Network.LAN.bridge} nodad")
        for node in NODES:
            run(*self.command_prefix(node), "ip", "address", "add", f"2001:db8::{node}/64", "dev", "eth0", "nodad")
            run(*self.command_prefix(node), "nft", "--file", "-", input=FIREWALL % self.peer_port)


def lose_packets(percent: int) -> None:
    """Lets the switch lose some of the packets between clients and nodes, in both directions."""
    rule = f"meta l4proto tcp numgen random mod 100 < {percent} drop"
    hooks = ("input", "output")
    chains = "".join(f"chain {hook} {{\ntype filter hook {hook} priority 0\n{rule}\n}}\n" for hook in hooks)
    run("nft", "--file", "-", input=f"table bridge loss {{\n{chains}}}\n")


def logs_of(cluster: Cluster) -> str:
    return "".join(cluster.log(node).read_text() for node in NODES)


def count_handovers(cluster: Cluster) -> int:
    return len(re.findall("handed connections over", logs_of(cluster)))


def stop_holders(share: FloatingShare, stops: int = STOPS) -> None:
    """Drains, moves and restarts in turn, each at the node that has the floating address."""
    for stop in itertools.islice(itertools.cycle(PLANNED_STOPS), stops):
        stop(share, share.holder())
        share.await_service()


def local_ports(process: subprocess.Popen) -> set[str]:
    """Those of the connections that the process has to a server."""
    lines = run("ss", "--tcp", "--numeric", "--processes", "--no-header", "dport = :445").splitlines()
    return {line.split()[3] for line in lines if f"pid={process.pid}," in line}


@contextlib.contextmanager
def repeating(step: Callable[[], object]) -> Iterator[list[float]]:
    """Repeats a step beside the block, and yields how long each has taken. Raises the error of a step."""
    seconds, errors, is_over = [], [], threading.Event()

    def repeat() -> None:
        try:
            while not is_over.is_set():
                began_at = time.monotonic()
                step()
                seconds.append(time.monotonic() - began_at)
                time.sleep(0.005)
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield seconds
    finally:
        is_over.set()
    thread.join(60)
    assert not thread.is_alive(), "a step stalls"
    if errors:
        raise errors[0]
