"""Two servers with a moving volume and an arbiter, set up by the words of the manual."""

import dataclasses
import json
import logging
import pathlib
import re
import shutil
import time

from disk_host import DiskHost
from lab_site import LabSite

# isort: split
from cephfs_lab import start_services
from cluster_setup import CONFIGURATION, initialize_nodes, manual_block, set_up_and_join, write_configuration
from first_day import FLOATING, by, said
from hosts import run, until
from moving_devices import Device
from writer import PASSWORD, serves

SERVER_NUMBERS = (1, 2)
ARBITER_NUMBER = 3
MOUNT_POINT = "/srv/holdfast"
MOUNT_HELPER = "holdfast-mount.service"
# Seconds in which a host that is able to must be a standby again.
RETURN_LIMIT = 60
# Each poll starts a program, which takes CPU time from the hosts.
POLL_INTERVAL = 0.25
CHECK_COMMANDS = {"xfs": ("xfs_repair", "-n", "-f"), "ext4": ("e2fsck", "-n", "-f")}

log = logging.getLogger("lab")


@dataclasses.dataclass
class VolumeStatus:
    """An element of `holdfast volume list --json`."""

    epoch: int
    state: str
    owner: int | None
    problem: str | None
    hosts: dict[int, dict]

    def is_served_by(self, host: DiskHost) -> bool:
        return self.state == "served" and self.owner == host.number

    def can_take(self, host: DiskHost) -> bool:
        return host.number in self.hosts and self.hosts[host.number]["can_take"]


class MovingCluster:
    def __init__(self, site: LabSite, device_class: type[Device], file_system: str, logs: pathlib.Path | None) -> None:
        self.site = site
        self.logs = logs
        self.file_system = file_system
        self.last_status: VolumeStatus | None = None
        # A copy, so that the program can be rebuilt while hosts restart.
        site.program = pathlib.Path(shutil.copy(site.program, site.scratch / "holdfast"))
        self.servers = [DiskHost(site, number, logs) for number in SERVER_NUMBERS]
        for host in self.servers:
            host.start_kernel()
        self.arbiter = site.host(ARBITER_NUMBER)
        self.device = device_class(site, self.servers)
        for host in self.servers:
            host.await_kernel()
            host.install_holdfast()
            self.device.install(host)
        self.device.create_file_system(file_system)
        said("the device has a file system")
        self.arbiter.install_holdfast()
        self.start_nodes()
        self.add_share()
        said("the volume is served, and has a standby")

    def start_nodes(self) -> None:
        hosts = [*self.servers, self.arbiter]
        if setup_line := self.device.setup_line():
            set_up_and_join(hosts, setup_line, self.start_services)
        else:
            self.configure_by_hand()
            initialize_nodes(hosts, self.start_services)

    def configure_by_hand(self) -> None:
        for host in self.servers:
            by(self.device.page, host, f"mkdir -p {MOUNT_POINT}")
        for host in (*self.servers, self.arbiter):
            write_configuration(host, "")
            path = host.file(CONFIGURATION)
            arbiter_peer = f'address = "{self.arbiter.address}:14451"\n'
            text = path.read_text().replace(arbiter_peer, f'{arbiter_peer}role = "arbiter"\n')
            if host is self.arbiter:
                text = re.sub(r"^\[(\[volume\]|addresses)\]\n(\w.*\n)+", "", text, flags=re.MULTILINE)
            else:
                volume_path = f'path = "{MOUNT_POINT}"\n'
                text = text.replace(volume_path, volume_path + manual_block(self.device.page, "[volume.device]"))
            path.write_text(text)

    def add_share(self) -> None:
        self.await_standby()
        by("first-cluster.md", self.arbiter, "holdfast user add jane", f"{PASSWORD}\n")
        by("first-cluster.md", self.servers[0], "holdfast share add projects")
        by("first-cluster.md", self.servers[0], f"holdfast address add {FLOATING}")
        until("the floating address serves", lambda: serves(FLOATING))

    def start_services(self, host) -> None:
        log.info("%s starts its services", host.name)
        if host is self.arbiter:
            host.start()
        else:
            start_services(host)

    def cut_power(self, host: DiskHost) -> None:
        log.info("%s loses power", host.name)
        host.cut_power()

    def turn_on(self, host: DiskHost) -> None:
        host.start_kernel()
        host.await_kernel()
        self.device.start_drivers(host)
        self.start_services(host)

    def administer(self, arguments: str, check: bool = True):
        """Runs a command on the arbiter, where programs start much faster than in a user-mode kernel."""
        log.info("holdfast %s", arguments)
        return self.arbiter.run(f"holdfast {arguments}", check=check)

    def status(self) -> VolumeStatus | None:
        """Of the first volume. None while the cluster does not answer, or does not know the volume."""
        result = self.arbiter.run("holdfast volume list --json", check=False)
        volumes = json.loads(result.stdout) if result.returncode == 0 else []
        status = None
        if volumes:
            volume = volumes[0]
            hosts = {entry["node"]: entry for entry in volume["hosts"]}
            status = VolumeStatus(volume["epoch"], volume["state"], volume["owner"], volume["problem"], hosts)
        if status != self.last_status:
            log.info("%s", status or f"no status: {result.stderr.strip()}")
        self.last_status = status
        return status

    def await_status(self, what: str, condition, limit: float = RETURN_LIMIT) -> VolumeStatus:
        deadline = time.monotonic() + limit
        while not ((status := self.status()) and condition(status)):
            if time.monotonic() > deadline:
                raise AssertionError(f"not within {limit} s: {what}; the status is {status}")
            time.sleep(POLL_INTERVAL)
        return status

    def await_owner(self, host: DiskHost) -> VolumeStatus:
        return self.await_status(f"{host.name} serves the volume", lambda status: status.is_served_by(host))

    def await_standby(self) -> VolumeStatus:
        def has_standby(status: VolumeStatus) -> bool:
            return any(status.is_served_by(host) and status.can_take(self.other(host)) for host in self.servers)

        return self.await_status("one host serves the volume, and the other can take it", has_standby)

    def other(self, host: DiskHost) -> DiskHost:
        return next(other for other in self.servers if other is not host)

    def roles(self) -> tuple[DiskHost, DiskHost]:
        """The owner and the standby."""
        owner = self.site.hosts[self.await_standby().owner]
        return owner, self.other(owner)

    def check_file_system(self) -> int:
        """Ends Holdfast, and checks each copy of the file system. Returns their number."""
        owner, standby = self.roles()
        for host in (standby, owner):
            host.service.kill()
        unmount = "findmnt --list --noheadings --output TARGET --types xfs,ext4 | grep ^/srv/ | xargs -r umount"
        for host in self.servers:
            until("the volumes can be unmounted", lambda host=host: host.run(unmount, check=False).returncode == 0)
        # All hosts have this directory at the mount point.
        if strays := list(self.site.storage.iterdir()):
            raise AssertionError(f"files were created beneath the mount point: {strays}")
        images = self.device.images()
        for image in images:
            run(*CHECK_COMMANDS[self.file_system], image)
        return len(images)
