"""A kernel host with disks that outlast its kernel, and with the faults of a whole server."""

import os
import pathlib
import signal

from kernel_host import KernelHost
from lab_site import LabSite

# isort: split
from hosts import run

DISK_SIZE = 2 << 30
# The name under which the manual knows a server's empty disk.
SPARE_DISK = "/dev/sdb"

DISK_STORAGE_SCRIPT = f"""
mount -t ext4 /dev/ubda $root/var/lib/holdfast
ln -s ubdb {SPARE_DISK}
# hostfs caches a file only while it is in use, or mounted.
mount --bind $root/usr/bin/holdfast $root/usr/bin/holdfast
# Lets modprobe find the modules without options.
mkdir -p $root/lib/modules /run/lock /run/service
mount --bind /run/modules/lib/modules $root/lib/modules
# For the stand-in of systemctl.
mount -t hostfs none $root/run/service -o /proc/{{init}}/root/run/service
"""

PORT_FILTER = """table bridge {host} {{
    chain forward {{
        type filter hook forward priority 0
        iifname {host} tcp sport {{ {ports} }} drop
        iifname {host} tcp dport {{ {ports} }} drop
        oifname {host} tcp sport {{ {ports} }} drop
        oifname {host} tcp dport {{ {ports} }} drop
    }}
}}"""


def create_image(path: pathlib.Path) -> pathlib.Path:
    with path.open("xb") as image:
        image.truncate(DISK_SIZE)
    return path


class DiskHost(KernelHost):
    """Has its data directory on one disk, and a second, empty one. Both are in this machine's memory.

    Its kernel does not run until `start_kernel`, so that several can boot at once.
    """

    storage_script = DISK_STORAGE_SCRIPT
    boots_on_creation = False

    def __init__(self, site: LabSite, number: int, logs: pathlib.Path | None) -> None:
        super().__init__(site, number, logs)
        data_disk = create_image(self.folder / "data.img")
        run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0", data_disk)
        # A new node demands an empty data directory.
        run("debugfs", "-w", "-R", "rmdir lost+found", data_disk)
        self.spare_disk = create_image(self.folder / "spare.img")
        self.disks = (data_disk, self.spare_disk)

    def cut_power(self) -> None:
        """Ends the kernel, with all that it has not written to its disks. No packet tells others about it."""
        self.service = None
        self.cleanup.close()

    def freeze(self) -> None:
        # A signal to the kernel's whole process group can make it panic.
        os.kill(self.kernel.process.pid, signal.SIGSTOP)

    def thaw(self) -> None:
        os.kill(self.kernel.process.pid, signal.SIGCONT)

    def block_ports(self, *ports: int) -> None:
        """Lets the switch drop this host's TCP packets from and to these ports."""
        rules = PORT_FILTER.format(host=self.name, ports=", ".join(map(str, ports)))
        run("ip", "netns", "exec", "switch", "nft", "--file", "-", input=rules)

    def unblock_ports(self) -> None:
        run("ip", "netns", "exec", "switch", "nft", "delete", "table", "bridge", self.name)
