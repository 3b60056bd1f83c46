"""Three hosts, each a user-mode Linux kernel with its own mount of CephFS (the kernel's client) or of NFS.

Runs a command as a client of that cluster, and takes everything down afterwards. $NODES has the nodes' addresses,
separated by commas. The share "projects" is continuously available, and "plain" is not. The user is "jane", with the
password "secret". In the command, `$ON_HOST1 PROGRAM` runs a program as root on host 1; likewise ON_HOST2, ON_HOST3,
and ON_HOST20 for the storage. Takes root, and Debian's user-mode-linux.
"""

import argparse
import os
import pathlib
import shlex
import shutil
import subprocess
import sys

from kernel_host import KernelHost
from lab_site import LabHost, LabSite, open_site, require

# isort: split
import ceph_cluster
import nfs
import remote_command
from cephfs_lab import KEY_DIRECTORY, PAGE, start_services
from cluster_setup import NODES, bootstrap_cluster, manual_block, write_configuration
from first_day import by, said
from linux_client import lacks

NFS_SERVER_NUMBER = 20
NFS_FENCE_PATH = "/usr/local/sbin/holdfast-fence"
NFS_FENCE_SECTION = f'[fence]\ncommand = ["{NFS_FENCE_PATH}"]\nuse = "command"\n'
# A copy, run by the system's Python: the node's user may have no access to this clone or to this interpreter.
REMOTE_COMMAND_PATH = "/usr/local/lib/remote_command.py"
# Nothing in the lab would turn a host on again, so this ends only the node's process. Field 22 is its start time.
NFS_FENCE_SCRIPT = f"""#!/bin/sh
exec python3 {REMOTE_COMMAND_PATH} "${{HOLDFAST_PEER_ADDRESS%:*}}" sh -c '
    while [ "$(cut -d " " -f 22 /proc/$1/stat 2>/dev/null)" = "$2" ]; do kill -KILL $1; sleep 0.1; done
' fence "$HOLDFAST_PID" "$HOLDFAST_PROCESS_START" </dev/null
"""


class CephFsStorage:
    """Set up by docs/cephfs.md, with the built-in fence."""

    programs = ceph_cluster.PROGRAMS

    def __init__(self, site: LabSite, logs: pathlib.Path | None) -> None:
        self.host: LabHost = ceph_cluster.CephCluster(site.host(ceph_cluster.HOST_NUMBER)).host
        self.host.run(f"set -e; mkdir {KEY_DIRECTORY}; cd {KEY_DIRECTORY}\n{manual_block(PAGE, 'fs authorize')}")
        self.host.run(manual_block(PAGE, "paxos_propose_interval"))

    def attach(self, host: KernelHost) -> None:
        shutil.copytree(self.host.file(KEY_DIRECTORY), host.file(KEY_DIRECTORY))
        host.run(f"set -e; cd {KEY_DIRECTORY}\n{manual_block(PAGE, 'install -m 644 ceph.conf')}")
        host.file("/etc/fstab").write_text(manual_block(PAGE, "mds_namespace="))
        host.run("mkdir /run/ceph && /run/modprobe --all crc32c_generic aes_generic cbc ceph")
        by(PAGE, host, "mount /srv/holdfast")
        write_configuration(host, manual_block(PAGE, "[fence.cephfs]"))


class NfsStorage:
    """Linux's NFS server in a fourth kernel, mounted with the options of docs/storage.md."""

    programs = {"dpkg": "dpkg", "mkfs.ext4": "e2fsprogs"}

    def __init__(self, site: LabSite, logs: pathlib.Path | None) -> None:
        self.host = KernelHost(site, NFS_SERVER_NUMBER, logs)
        self.host.start_daemon("nfs", *self.setup_command(self.host))

    def setup_command(self, host: KernelHost) -> list[str]:
        script = str(pathlib.Path(__file__).resolve().with_name("nfs_host.py"))
        target_directory = f"CARGO_TARGET_DIR={nfs.UNPACKED.parent}"
        return ["env", target_directory, sys.executable, script, host.address, self.host.address]

    def attach(self, host: KernelHost) -> None:
        host.run(shlex.join(self.setup_command(host)))
        shutil.copy(remote_command.__file__, host.file(REMOTE_COMMAND_PATH))
        fence = host.file(NFS_FENCE_PATH)
        fence.write_text(NFS_FENCE_SCRIPT)
        fence.chmod(0o755)
        write_configuration(host, NFS_FENCE_SECTION)


STORAGES = {"cephfs": CephFsStorage, "nfs": NfsStorage}


def start_cluster(site: LabSite, storage: CephFsStorage | NfsStorage, logs: pathlib.Path | None) -> list[KernelHost]:
    hosts = [KernelHost(site, number, logs) for number in NODES]
    for host in hosts:
        host.install_holdfast()
        storage.attach(host)
    said("three hosts have mounted the storage")
    bootstrap_cluster(hosts, start_services)
    hosts[0].run("holdfast share add plain --path= --not-continuously-available")
    return hosts


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--storage", choices=STORAGES, required=True)
    parser.add_argument(
        "--logs",
        type=lambda path: pathlib.Path(path).resolve(),
        metavar="DIR",
        help="keep the logs of all hosts there; those of nodes and kernels can be read while the lab runs",
    )
    parser.add_argument("command", nargs="+", help="a program with its arguments, after --; such as bash")
    return parser.parse_args()


def main() -> int:
    arguments = parse_arguments()
    storage_class = STORAGES[arguments.storage]
    if lacking := lacks():
        sys.exit(f"no host can run here: {lacking}")
    require(storage_class.programs)
    if storage_class is NfsStorage:
        # Downloads packages, which the network of the lab cannot.
        nfs.unpack()
    if arguments.logs:
        arguments.logs.mkdir(parents=True, exist_ok=True)
    with open_site(arguments.logs) as site:
        storage = storage_class(site, arguments.logs)
        hosts = start_cluster(site, storage, arguments.logs)
        environment = {f"ON_HOST{host.number}": " ".join(host.inside()) for host in (*hosts, storage.host)}
        environment["NODES"] = ",".join(host.address for host in hosts)
        return subprocess.run(arguments.command, env=os.environ | environment).returncode


if __name__ == "__main__":
    sys.exit(main())
