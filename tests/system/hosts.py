"""Where the nodes of a cluster run: their addresses, and their namespaces."""

import contextlib
import subprocess

from .processes import free_ports, run, spawn
from .waiting import PATIENCE_SECONDS


def create_namespaces(exits: contextlib.ExitStack, setup: str = "true") -> int:
    """Returns the id of a process that keeps a network and a mount namespace, in which `setup` has run."""
    command = ["unshare", "--net", "--mount", "sh", "-c", f"ip link set lo up && {setup} && echo && exec cat"]
    keeper = spawn(exits, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert keeper.stdout.readline(), "cannot create the namespaces"
    return keeper.pid


def enter_namespaces(pid: int) -> list[str]:
    return ["nsenter", f"--target={pid}", "--net", "--mount"]


class Loopback:
    """Node N has the address 127.0.0.N of this machine."""

    def __init__(self, exits: contextlib.ExitStack) -> None:
        self.smb_port, self.peer_port, self.metrics_port = free_ports(3)

    def address(self, node: int) -> str:
        return f"127.0.0.{node}"

    def server_settings(self, node: int) -> str:
        """The part of the configuration that says where clients reach the node."""
        return f'[smb]\nlisten = ["{self.address(node)}:{self.smb_port}"]\n'

    def command_prefix(self, node: int) -> list[str]:
        """The words that run a command on the host of the node."""
        return []

    def service_prefix(self, node: int) -> list[str]:
        """The words that run the node itself, or one of its services."""
        return self.command_prefix(node)


class IsolatedLoopback(Loopback):
    """All nodes share a network and mounts of their own. Needs root.

    The process of node N has the group `group(N)`, by which a firewall can tell its connections from others.
    """

    def __init__(self, exits: contextlib.ExitStack) -> None:
        super().__init__(exits)
        self.prefix = enter_namespaces(create_namespaces(exits))

    @staticmethod
    def group(node: int) -> int:
        return 4200 + node

    def command_prefix(self, node: int) -> list[str]:
        return self.prefix

    def service_prefix(self, node: int) -> list[str]:
        return [*self.prefix, "setpriv", f"--regid={self.group(node)}", "--clear-groups"]

    def shell(self, line: str) -> None:
        run(*self.prefix, "sh", "-ec", line, timeout=PATIENCE_SECONDS)

    def drop_packets(self, condition: str) -> None:
        """`condition` is in the language of nft."""
        chain = "add chain ip test out { type filter hook output priority 0; }"
        self.shell(f"nft 'add table ip test; {chain}; add rule ip test out {condition} drop'")
