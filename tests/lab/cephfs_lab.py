"""Three hosts, each with its own mount of CephFS (ceph-fuse), set up by the words of the manual.

Runs a command as a client of that cluster, and takes everything down afterwards. The nodes are 192.0.2.1 to 192.0.2.3,
with the share "projects" and the user "jane", whose password is "secret". Ceph runs on 192.0.2.20. In the command,
`$ON_HOST1 PROGRAM` runs a program as root on host 1; likewise ON_HOST2, ON_HOST3 and ON_HOST20. Takes root.
"""

import argparse
import configparser
import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import sys

from lab_site import open_site, require

# isort: split
import ceph_cluster
from cluster_setup import CONFIGURATION, NODES, await_health, manual_block, run_guided_setup
from first_day import by, said
from hosts import PACKAGING

PAGE = "cephfs.md"
# Where the administrator keeps the files for the hosts.
KEY_DIRECTORY = "/root/ceph"


class CephFsLab:
    def __init__(self, site):
        self.ceph = ceph_cluster.CephCluster(site.host(ceph_cluster.HOST_NUMBER))
        said("Ceph has a file system")
        self.ceph.host.run(f"set -e; mkdir {KEY_DIRECTORY}; cd {KEY_DIRECTORY}\n{manual_block(PAGE, 'fs authorize')}")
        self.ceph.host.run(manual_block(PAGE, "paxos_propose_interval"))
        self.hosts = [site.host(number) for number in NODES]
        for host in self.hosts:
            self.install(host)
        said("three hosts have mounted it")
        self.set_up_cluster()

    def install(self, host):
        host.install_holdfast()
        shutil.copytree(self.ceph.host.file(KEY_DIRECTORY), host.file(KEY_DIRECTORY))
        host.run(f"set -e; cd {KEY_DIRECTORY}\n{manual_block(PAGE, 'install -m 644 ceph.conf')}")
        host.file("/etc/fstab").write_text(manual_block(PAGE, "fuse.ceph"))
        mount_volume(host)

    def set_up_cluster(self):
        run_guided_setup(self.hosts, start_services)
        if manual_block(PAGE, "[fence.cephfs]") not in self.hosts[0].file(CONFIGURATION).read_text():
            raise AssertionError("setup has not configured the fence of the manual")

    def boot(self, host):
        """Turns a host on, which mounts and starts what its administrator has enabled."""
        host.reboot()
        mount_volume(host)
        start_services(host)

    def await_health(self):
        await_health(self.hosts)

    def incarnations(self):
        status = json.loads(self.hosts[0].run("holdfast status --json").stdout)
        return {node["incarnation"] for node in status["nodes"]}


def mount_volume(host):
    # The hosts of the first day boot with a shared directory there.
    host.run("umount /srv/holdfast && mkdir -p /run/ceph")
    by(PAGE, host, "mount /srv/holdfast")


def read_unit(name):
    unit = configparser.RawConfigParser(strict=False)
    unit.read(PACKAGING / name)
    return unit


def start_services(host):
    """Starts the node's unit, and the units of the package that it wants. Those are not restarted."""
    for name in read_unit("holdfast.service")["Unit"]["Wants"].split():
        if (PACKAGING / name).exists():
            host.start_daemon(name, *read_unit(name)["Service"]["ExecStart"].split())
    host.start()


@contextlib.contextmanager
def open_lab(logs=None, build=CephFsLab):
    """The running lab, which `build` sets up on a site. See `open_site`."""
    require({"nft": "nftables", "ip": "iproute2", **ceph_cluster.PROGRAMS})
    with open_site(logs) as site:
        yield build(site)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--logs", type=pathlib.Path, metavar="DIR", help="keep the logs of all hosts there")
    parser.add_argument("command", nargs="+", help="a program with its arguments, after --; such as bash")
    arguments = parser.parse_args()
    with open_lab(arguments.logs) as lab:
        entries = {f"ON_HOST{host.number}": " ".join(host.inside()) for host in (*lab.hosts, lab.ceph.host)}
        return subprocess.run(arguments.command, env=os.environ | entries).returncode


if __name__ == "__main__":
    sys.exit(main())
