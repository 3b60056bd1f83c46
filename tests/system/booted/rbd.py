"""A cluster on Ceph RBD, configured by hand as docs/other-devices.md says. Ceph itself runs on this machine."""

import contextlib
import re
import subprocess
from pathlib import Path

from lab.ceph_cluster import HOST_NUMBER, CephCluster

from ..hosts import create_namespaces, enter_namespaces
from ..processes import spawn
from ..waiting import wait_until
from . import network
from .host import Host
from .installation import CONFIGURATION, add_share, prepare_member
from .release import Release
from .site import MOUNT_POINT, PEER_PORT, Site, boot, on_each

PAGE = "other-devices.md"
CEPH_DIRECTORIES = "/run /etc/ceph /var/lib/ceph /var/log/ceph"


class CephHost:
    """Namespaces on the hosts' switch, with Ceph's files in memory. Its methods are those that `CephCluster` calls."""

    def __init__(self, exits: contextlib.ExitStack) -> None:
        self.exits = exits
        self.keeper = create_namespaces(exits, f"for path in {CEPH_DIRECTORIES}; do mount -t tmpfs ceph $path; done")
        self.address = network.plug_in_namespace(HOST_NUMBER, self.keeper)

    def file(self, path: str) -> Path:
        return Path(f"/proc/{self.keeper}/root{path}")

    def run(self, script: str) -> subprocess.CompletedProcess:
        done = subprocess.run([*enter_namespaces(self.keeper), "sh", "-ec", script], capture_output=True, text=True)
        assert done.returncode == 0, done
        return done

    def start_daemon(self, _name: str, *command: str) -> None:
        launcher = [*enter_namespaces(self.keeper), "setpriv", "--pdeathsig", "KILL"]
        spawn(self.exits, [*launcher, *command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def configure(site: Site, release: Release, host: Host) -> None:
    text = release.block("setup.md", "[[cluster.peer]]")
    text = text.replace("id = 1 ", f"id = {host.number} ", 1).replace("192.0.2.1", host.address, 1)
    arbiter = f'address = "{site.arbiter.address}:{PEER_PORT}"\n'
    text = text.replace(arbiter, f'{arbiter}role = "arbiter"\n').replace("eth0", "vec0")
    if host is site.arbiter:
        text = text.partition("[[volume]]")[0]
    else:
        text = re.sub(r"^\[fence\]\n.*\n", release.block(PAGE, "[volume.device]"), text, flags=re.MULTILINE)
        host.run(f"mkdir -p {MOUNT_POINT}")
    host.write_file(CONFIGURATION, text.encode())


def install_cluster(site: Site, release: Release) -> None:
    site.ceph = CephCluster(CephHost(site.exits)).host
    site.ceph.run("ceph osd pool create rbd 4; rbd pool init rbd")
    boot(*site.members)
    on_each(site.members, lambda host: prepare_member(host, release))
    for host in site.servers:
        for path in ("/etc/ceph/ceph.conf", "/etc/ceph/ceph.client.admin.keyring"):
            host.write_file(path, site.ceph.file(path).read_bytes(), "600")
        host.write_file("/usr/local/sbin/fence-rbd", release.block(PAGE, "rbd lock list").encode(), "755")
    first, *others = site.members
    first.run(release.block(PAGE, "mkfs.xfs"))
    for host in site.members:
        configure(site, release, host)
    first_start = re.sub(r"^chown .*\n", "", release.block("setup.md", "cluster init --authority /root"))
    commands = [line for line in first_start.splitlines() if "certificates token" in line]
    first.run("\n".join(line for line in first_start.splitlines() if line not in commands))
    wait_until("the first node listens", lambda: first.succeeds(f"ss -Hltn sport = {PEER_PORT} | grep ."), 60)
    for host, command in zip(others, commands, strict=True):
        token = first.run(f"exec 2>/dev/null; {command}")
        host.run(release.block("setup.md", "cluster init --token"), f"{token}\n".encode())
    add_share(site, release)
    site.await_health()
    # A power cut must not take the installation away.
    on_each(site.members, lambda host: host.run("sync"))


def export_image(site: Site) -> Path:
    image = site.directory / "rbd-image"
    site.ceph.run(f"rbd export files {image}")
    return image
