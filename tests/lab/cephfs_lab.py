"""Three hosts, each with its own mount of CephFS (ceph-fuse), set up by the words of the manual.

Runs a command as a client of that cluster, and takes everything down afterwards. The nodes are 192.0.2.1 to 192.0.2.3,
with the share "projects" and the user "jane", whose password is "secret". Ceph runs on 192.0.2.20. In the command,
`$ON_HOST1 PROGRAM` runs a program as root on host 1; likewise ON_HOST2, ON_HOST3 and ON_HOST20. Takes root.
"""

import argparse
import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys

from lab_site import open_site, require

# isort: split
import ceph_cluster
from first_day import begin_with_token, by, configure, manual, said, token_for
from hosts import ROOT, until
from writer import PASSWORD, serves

NODES = (1, 2, 3)
HEALTH_LIMIT = 300


class CephFsLab:
    def __init__(self, site):
        self.ceph = ceph_cluster.CephCluster(site)
        said("Ceph has a file system")
        self.keyring = self.ceph.host.run("ceph fs authorize files client.holdfast / rw").stdout
        rights = """mon 'allow r, allow command "osd blocklist"' mds 'allow *'"""
        self.fence_keyring = self.ceph.host.run(f"ceph auth get-or-create client.holdfast-fence {rights}").stdout
        self.hosts = [site.host(number) for number in NODES]
        for host in self.hosts:
            self.install(host)
        said("three hosts have mounted it")
        self.bootstrap_cluster()
        said("three nodes serve")

    def install(self, host):
        host.install_holdfast()
        configure(host, NODES)
        page = (ROOT / "docs/fencing.md").read_text()
        script = re.search(r"## Example: CephFS.*?```bash\n(.*?)```", page, re.DOTALL)
        host.file("/usr/local/sbin/holdfast-fence").write_text(script[1])
        host.run("chmod 755 /usr/local/sbin/holdfast-fence")
        host.run("""sed -i '/^command = /a use = "command"' /etc/holdfast/holdfast.toml""")
        host.file("/etc/ceph/ceph.conf").write_text(self.ceph.client_configuration)
        host.file("/etc/ceph/ceph.client.holdfast.keyring").write_text(self.keyring)
        host.file("/etc/ceph/ceph.client.holdfast-fence.keyring").write_text(self.fence_keyring)
        host.file("/etc/fstab").write_text("none /srv/holdfast fuse.ceph ceph.id=holdfast,_netdev 0 0\n")
        self.mount(host)

    def mount(self, host):
        # The hosts of the first day boot with a shared directory there.
        host.run("umount /srv/holdfast && mkdir -p /run/ceph && mount /srv/holdfast")

    def bootstrap_cluster(self):
        """docs/setup.md, First start"""
        first, *others = self.hosts
        by("setup.md", first, "chown holdfast: /srv/holdfast")
        for host in self.hosts:
            by("setup.md", host, "holdfast config check")
        by("setup.md", first, "holdfast cluster init --authority /root/authority")
        manual("setup.md", "systemctl enable --now --no-block holdfast")
        self.start_services(first)
        for host in others:
            begin_with_token(host, token_for("setup.md", first, host.number, host.number))
            self.start_services(host)
        for host in self.hosts:
            host.service.wait(HEALTH_LIMIT)
        by("setup.md", first, "holdfast user add jane", f"{PASSWORD}\n")
        by("setup.md", first, "holdfast share add projects")
        self.await_health()

    def start_services(self, host):
        host.start()

    def boot(self, host):
        """Turns a host on, which mounts and starts what its administrator has enabled."""
        self.ceph.host.run(f"ceph osd blocklist range rm {host.address}/32")
        host.reboot()
        self.mount(host)
        self.start_services(host)

    def await_health(self):
        for host in self.hosts:
            until(f"{host.name} serves", lambda address=host.address: serves(address), HEALTH_LIMIT)

    def incarnations(self):
        status = json.loads(self.hosts[0].run("holdfast status --json").stdout)
        return {node["incarnation"] for node in status["nodes"]}


@contextlib.contextmanager
def open_lab(logs=None):
    """The running lab. See `open_site`."""
    require({"nft": "nftables", "ip": "iproute2", **ceph_cluster.PROGRAMS})
    with open_site(logs) as site:
        yield CephFsLab(site)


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
