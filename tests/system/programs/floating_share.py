"""Three nodes with default settings and a floating address, each in a network namespace on one switch."""

import contextlib
import enum
import json
from concurrent.futures import ThreadPoolExecutor

from ..booted.client import SMB_PORT, serves
from ..booted.host import NICENESS
from ..booted.network import FLOATING_ADDRESS, Network, plug_in_namespace, private_networks
from ..cluster import NODES, Cluster
from ..hosts import Loopback, create_namespaces, enter_namespaces
from ..processes import run
from ..waiting import until

IMAGE_BYTES = 4 << 30


class Storage(enum.Enum):
    SHARED = "shared"
    # XFS on a loop device, which the mount helper of one host at a time mounts.
    MOVING = "moving"


class Switch(Loopback):
    """Each node has a network and mounts of its own. The test itself moves into the network of the switch."""

    def __init__(self, exits: contextlib.ExitStack) -> None:
        exits.enter_context(private_networks())
        super().__init__(exits)
        self.smb_port = SMB_PORT
        # A mount helper has its socket below /run.
        self.keepers = {node: create_namespaces(exits, "mount -t tmpfs run /run") for node in NODES}
        for node, keeper in self.keepers.items():
            plug_in_namespace(node, keeper)

    def address(self, node: int) -> str:
        return Network.LAN.address(node)

    def server_settings(self, node: int) -> str:
        return '[addresses]\ninterface = "eth0"\n'

    def command_prefix(self, node: int) -> list[str]:
        return enter_namespaces(self.keepers[node])

    def service_prefix(self, node: int) -> list[str]:
        return ["nice", f"--adjustment={NICENESS}", *self.command_prefix(node)]


class SwitchWithoutHandovers(Switch):
    def server_settings(self, node: int) -> str:
        return "[smb]\nhandover = false\n" + super().server_settings(node)


class FloatingShare:
    """Serves the files that are in the volume of a cluster on a `Switch`."""

    def __init__(self, cluster: Cluster, storage: Storage, settings: str = "") -> None:
        self.cluster = cluster
        self.storage = storage
        device = self.create_device() if storage is Storage.MOVING else ""
        cluster.initialize(settings=device + settings, certificates=True)
        for node in NODES:
            if device:
                cluster.start_service(node, "helper", "mount-helper")
            cluster.start(node)
        self.await_members()
        self.administer("address", "add", FLOATING_ADDRESS)
        cluster.add_share()
        self.await_service()

    def create_device(self) -> str:
        image = self.cluster.directory / "image"
        run("truncate", "--size", IMAGE_BYTES, image)
        run("mkfs.xfs", "-q", image)
        device = run("losetup", "--find", "--show", image).strip()
        self.cluster.exits.callback(run, "losetup", "--detach", device)
        copy = f"mount {device} /mnt; cp -a {self.cluster.volume}/. /mnt; umount /mnt"
        run("unshare", "--mount", "sh", "-ec", copy)
        # All hosts have one kernel, in which two mounts of a device are the same file system. That needs no fence.
        commands = "".join(f'{step} = ["/usr/bin/true"]\n' for step in ("fence", "attach", "detach"))
        return f'[volume.device]\ntype = "commands"\npath = "{device}"\n{commands}'

    def administer(self, *words) -> str:
        """Runs a command on any node that runs."""
        return self.cluster.administer(min(self.cluster.processes), *words).stdout

    def addresses(self) -> list[dict]:
        """The floating addresses. Empty if no node answers."""
        answers = (self.cluster.run(node, "address", "list", "--json") for node in self.cluster.processes)
        return next((json.loads(answer.stdout) for answer in answers if answer.returncode == 0), [])

    def holder(self) -> int | None:
        """The node that has the first floating address."""
        return next((address["node"] for address in self.addresses()), None)

    def disconnected_opens(self) -> list[dict]:
        listed = self.cluster.administer(until("a node has the address", self.holder), "file", "list", "--json")
        return [file for file in json.loads(listed.stdout) if file["node"] is None]

    def close_opens(self, ids: list[int]) -> None:
        """An open may have ended meanwhile."""
        node = until("a node has the address", self.holder)
        with ThreadPoolExecutor(8) as pool:
            pool.map(lambda open_id: self.cluster.run(node, "file", "close", open_id), ids)

    def await_members(self) -> None:
        def are_all_live() -> bool:
            return all(self.cluster.run(node, "status").stdout.count(" live ") == len(NODES) for node in NODES)

        until("all nodes are live", are_all_live)

    def await_service(self) -> None:
        """Waits until the floating address serves, and each other node could take it."""
        self.await_members()
        until("the floating address serves", serves)
        if self.storage is Storage.MOVING:

            def has_standbys() -> bool:
                (volume,) = json.loads(self.administer("volume", "list", "--json"))
                return all(host["can_take"] for host in volume["hosts"])

            until("the volume has its standbys", has_standbys)
