"""The hosts of one case, and what their cluster says about itself."""

import contextlib
import enum
import json
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from ..waiting import wait_until
from . import timeline
from .host import Host, Result
from .image import Image
from .network import private_networks

T = TypeVar("T")
STORAGE_NUMBER = 20
MOUNT_POINT = "/srv/holdfast"
PEER_PORT = 14451
STATUS_LIMIT = 20
# Each poll starts a program, which takes processor time from the cluster.
POLL_INTERVAL = 2
RETURN_LIMIT = 120


class Device(enum.Enum):
    # A mirror that is made by hand, with XFS, and one that `holdfast setup` makes of empty disks, with btrfs.
    DRBD = "drbd"
    BTRFS = "btrfs"
    # A shared disk from the target tgt, and one from the kernel's target.
    ISCSI = "iscsi"
    LIO = "lio"
    # An image of Ceph, with the commands of the manual as its driver.
    RBD = "rbd"

    @property
    def is_mirror(self) -> bool:
        return self in (Device.DRBD, Device.BTRFS)

    @property
    def page(self) -> str:
        return "drbd.md" if self.is_mirror else "shared-disk.md"

    @property
    def tcp_port(self) -> int:
        return 7789 if self.is_mirror else 3260


@dataclass(frozen=True)
class Volume:
    """An element of `holdfast volume list --json`."""

    state: str
    epoch: int
    owner: int | None
    standbys: tuple[int, ...]
    problem: str | None

    @staticmethod
    def parse(volume: dict) -> "Volume":
        able = (host["node"] for host in volume["hosts"] if host["can_take"])
        standbys = tuple(node for node in able if node != volume["owner"])
        return Volume(volume["state"], volume["epoch"], volume["owner"], standbys, volume["problem"])

    @property
    def is_served(self) -> bool:
        return self.state == "served"


def on_each(hosts: list[Host], action: Callable[[Host], T]) -> list[T]:
    with ThreadPoolExecutor(len(hosts)) as pool:
        return list(pool.map(action, hosts))


def boot(*hosts: Host) -> None:
    # A kernel ends with the thread that has started it, so no pool does this.
    for host in hosts:
        host.power_on()
    for host in hosts:
        host.await_shell()


class Site:
    """Hosts 1 and 2 are the servers, and host 3 is the arbiter. At first, the number of a host is that of its node."""

    def __init__(self, device: Device, image: Image, directory: Path, exits: contextlib.ExitStack) -> None:
        self.device = device
        self.exits = exits
        self.image = image
        self.directory = directory
        self.hosts: list[Host] = []
        self.servers = [self.add_host(number, has_data_disk=device.is_mirror) for number in (1, 2)]
        self.arbiter = self.add_host(3)
        has_target = device in (Device.ISCSI, Device.LIO)
        self.storage = self.add_host(STORAGE_NUMBER, has_data_disk=True) if has_target else None
        # The host of Ceph, once `rbd.install_cluster` has started it.
        self.ceph = None
        self.members = [*self.servers, self.arbiter]
        self.last_answers: dict[tuple[str, str], Result | None] = {}

    def add_host(self, number: int, has_data_disk: bool = False) -> Host:
        self.hosts.append(Host(number, self.image, self.directory, has_data_disk))
        self.exits.callback(self.hosts[-1].end_kernel)
        return self.hosts[-1]

    def running_members(self) -> list[Host]:
        return [host for host in self.members if host.is_on and not host.is_frozen]

    def query(self, host: Host, arguments: str, seconds: float = STATUS_LIMIT) -> Result | None:
        """Runs a command that changes nothing. The timeline gets only answers that differ from the last one."""
        answer = host.ask(f"holdfast {arguments}", seconds=seconds)
        if self.last_answers.get((host.name, arguments), "") != answer:
            shown = " ".join(answer.output.split()) if answer else "no answer"
            timeline.info("%s? holdfast %s: %s", host.name, arguments, shown)
        self.last_answers[host.name, arguments] = answer
        return answer

    def volumes(self) -> list[Volume]:
        """As the arbiter sees them, or a server while the arbiter is off. Empty without an answer."""
        answer = self.query(self.running_members()[-1], "volume list --json")
        return [Volume.parse(volume) for volume in json.loads(answer.output)] if answer and answer.status == 0 else []

    def volume(self) -> Volume | None:
        return next(iter(self.volumes()), None)

    def await_volume(self, what: str, condition: Callable[[Volume], bool], seconds: float = RETURN_LIMIT) -> Volume:
        def matching() -> Volume | None:
            volume = self.volume()
            return volume if volume and condition(volume) else None

        return wait_until(what, matching, seconds, POLL_INTERVAL)

    def await_standby(self) -> Volume:
        return self.await_volume("the volume is served, and has a standby", lambda it: it.is_served and it.standbys)

    def await_owner(self, host: Host) -> Volume:
        return self.await_volume(f"{host.name} serves", lambda it: it.is_served and it.owner == host.node)

    def roles(self) -> tuple[Host, Host]:
        """The owner and the standby, as soon as there are both."""
        first, second = self.servers
        return (first, second) if self.await_standby().owner == first.node else (second, first)

    def is_healthy(self) -> bool:
        answers = (self.query(host, "status --check") for host in reversed(self.members))
        return all(answer and answer.status == 0 for answer in answers)

    def await_health(self) -> None:
        wait_until("`status --check` is OK on each host", self.is_healthy, RETURN_LIMIT, POLL_INTERVAL)
        self.await_standby()


@contextlib.contextmanager
def open_site(device: Device, image: Image) -> Iterator[Site]:
    """The hosts are still off. Their disks are in memory, so that other work on this machine cannot stall them."""
    with private_networks(), tempfile.TemporaryDirectory(prefix="holdfast-booted.", dir="/dev/shm") as directory:
        with contextlib.ExitStack() as exits:
            yield Site(device, image, Path(directory), exits)
