"""The devices of a moving volume, each set up by the words of its page in the manual."""

import abc
import pathlib
import shutil

from disk_host import DiskHost, create_image
from lab_site import LabSite

# isort: split
import ceph_cluster
from cluster_setup import manual_block
from hosts import until

STORAGE_HOST_NUMBER = 20


class Device(abc.ABC):
    page: str
    # The option that names the device in the page's `holdfast setup`.
    setup_option: str
    is_replicated = False
    # The programs that the device needs, with their Debian packages.
    programs: dict[str, str]
    # The block device on the host that has the volume.
    path: str
    # The TCP port without which a host cannot use the device, or its peer's copy.
    port: int

    def __init__(self, site: LabSite, servers: list[DiskHost]) -> None:
        self.servers = servers

    @abc.abstractmethod
    def install(self, host: DiskHost) -> None:
        """Does what the page asks for on each server."""

    @abc.abstractmethod
    def start_drivers(self, host: DiskHost) -> None:
        """Does what Debian's units do after each boot."""

    @abc.abstractmethod
    def images(self) -> list[pathlib.Path]:
        """A file with the content of each copy of each volume."""

    def setup_line(self) -> str | None:
        """The page's `holdfast setup`. None if the nodes are configured by hand."""
        return manual_block(self.page, self.setup_option).strip()

    def follow(self, host: DiskHost, text: str) -> None:
        """Runs the block of the page that contains `text`."""
        host.run(f"set -e\n{manual_block(self.page, text)}")

    def create_file_system(self, file_system: str) -> None:
        commands = manual_block(self.page, "mkfs.xfs").replace("mkfs.xfs", f"mkfs.{file_system}")
        self.servers[0].run(f"set -e\n{commands}")


class Drbd(Device):
    page = "drbd.md"
    setup_option = "--drbd"
    is_replicated = True
    programs = {"drbdadm": "drbd-utils"}
    path = "/dev/drbd0"
    port = 7789
    resource_file = "/etc/drbd.d/r0.res"

    def install(self, host: DiskHost) -> None:
        host.file(self.resource_file).write_text(manual_block(self.page, "resource r0 {"))
        self.follow(host, "drbdadm create-md")

    def start_drivers(self, host: DiskHost) -> None:
        """Nothing: the mount helper starts DRBD."""

    def images(self) -> list[pathlib.Path]:
        return [host.spare_disk for host in self.servers]


class Iscsi(Device):
    page = "shared-disk.md"
    setup_option = "--shared-disk"
    programs = {"tgtd": "tgt", "iscsiadm": "open-iscsi"}
    port = 3260

    def __init__(self, site: LabSite, servers: list[DiskHost]) -> None:
        super().__init__(site, servers)
        self.path = self.setup_line().split()[-1]
        self.target = target = site.host(STORAGE_HOST_NUMBER)
        self.disks: list[pathlib.Path] = []
        target.start_daemon("tgtd", "tgtd", "--foreground")
        create = "tgtadm --mode target --op new --tid 1 --targetname iqn.2001-04.org.example:disk"
        until("the iSCSI target runs", lambda: target.run(create, check=False).returncode == 0)
        self.add_disk()
        target.run("tgtadm --mode target --op bind --tid 1 --initiator-address ALL")

    def add_disk(self) -> None:
        lun = len(self.disks) + 1
        path = f"/run/shared-{lun}.img"
        self.disks.append(create_image(self.target.file(path)))
        self.target.run(f"tgtadm --mode logicalunit --op new --tid 1 --lun {lun} --backing-store {path}")

    def install(self, host: DiskHost) -> None:
        host.file("/etc/iscsi/initiatorname.iscsi").write_text(f"InitiatorName=iqn.2001-04.org.example:{host.name}\n")
        # These hosts have no systemd.
        commands = manual_block(self.page, "iscsiadm -m discovery").replace("systemctl daemon-reload", "")
        self.log_in(host, commands)

    def start_drivers(self, host: DiskHost) -> None:
        self.log_in(host, "iscsiadm -m node --loginall=automatic")

    def log_in(self, host: DiskHost, commands: str) -> None:
        # The link stands in for udev, which would add seconds to each boot.
        host.run(f"""set -e
            modprobe --all iscsi_tcp sd_mod
            iscsid </dev/null >/dev/null 2>&1
            {commands}
            until [ -e /dev/sda ]; do sleep 0.05; done
            mkdir -p /dev/disk/by-id
            ln -s ../../sda {self.path}""")

    def images(self) -> list[pathlib.Path]:
        return self.disks


class Rbd(Device):
    page = "other-devices.md"
    programs = {**ceph_cluster.PROGRAMS, "jq": "jq", "udevadm": "udev"}
    path = "/dev/rbd/rbd/files"

    def __init__(self, site: LabSite, servers: list[DiskHost]) -> None:
        super().__init__(site, servers)
        self.ceph = ceph_cluster.CephCluster(site).host
        self.ceph.run("ceph osd pool create rbd 4 && rbd pool init rbd")

    def install(self, host: DiskHost) -> None:
        shutil.copytree(self.ceph.file("/etc/ceph"), host.file("/etc/ceph"), dirs_exist_ok=True)
        fence = host.file("/usr/local/sbin/fence-rbd")
        fence.write_text(manual_block(self.page, "rbd lock list"))
        fence.chmod(0o755)
        self.start_drivers(host)

    def setup_line(self) -> None:
        return None

    def start_drivers(self, host: DiskHost) -> None:
        host.run("mkdir /run/ceph && modprobe --all aes_generic cbc rbd")
        host.start_daemon("udev", "/lib/systemd/systemd-udevd")

    def images(self) -> list[pathlib.Path]:
        self.ceph.run("rm -f /run/files.img && rbd export files /run/files.img")
        return [self.ceph.file("/run/files.img")]


DEVICES = {"drbd": Drbd, "iscsi": Iscsi, "rbd": Rbd}
