"""A released program on CephFS with a fence command is updated with all nodes stopped. A client keeps its handle.

Each updated host gets an unfence command, by which it then returns from a fence without an administrator. Takes root.
"""

import argparse
import functools
import pathlib
import sys

from cephfs_lab import CephFsLab, open_lab, start_services
from cluster_setup import CONFIGURATION, bootstrap_cluster, write_configuration
from devcluster import binary
from figures import HOST_FAULTS, addresses_from, describe_damage, measure_host_fault
from first_day import said
from writer import Damage, Writer

FENCE_PATH = "/usr/local/sbin/holdfast-fence"
UNFENCE_PATH = "/usr/local/sbin/holdfast-unfence"
SCRIPT_HEAD = """#!/bin/sh
set -e
address=${HOLDFAST_PEER_ADDRESS%:*}
ceph="ceph --connect-timeout 10 --id holdfast-fence"
"""
SCRIPTS = {
    FENCE_PATH: """$ceph osd blocklist range add "$address/32" 315360000
$ceph tell mds.files:0 client evict "client_metadata.hostname=host${address##*.}"
""",
    UNFENCE_PATH: '$ceph osd blocklist range rm "$address/32"\n',
}
FENCE_RIGHTS = """ceph auth caps client.holdfast-fence mon 'allow r, allow command "osd blocklist"' mds 'allow *'"""


class ReleasedLab(CephFsLab):
    """The lab with an older program, which fences by a command that blocklists the whole host."""

    def __init__(self, site, program):
        site.program = program
        super().__init__(site)
        self.ceph.host.run(FENCE_RIGHTS)

    def set_up_cluster(self):
        for host in self.hosts:
            self.configure_fence(host)
        bootstrap_cluster(self.hosts, start_services)

    def configure_fence(self, host):
        for path, body in SCRIPTS.items():
            host.file(path).write_text(SCRIPT_HEAD + body)
            host.file(path).chmod(0o755)
        write_configuration(host, f'[fence]\ncommand = ["{FENCE_PATH}"]\nuse = "command"\n')

    def update(self, host):
        host.site.program = binary().resolve()
        host.run(f"mount --bind {host.site.program} /usr/bin/holdfast")
        with host.file(CONFIGURATION).open("a") as configuration:
            configuration.write(f'unfence_command = ["{UNFENCE_PATH}"]\n')


def check_update(lab):
    writer = Writer("updated", addresses_from(lab, lab.hosts[0]), silence_limit=30)
    writer.start()
    writer.await_writes()
    for step in (lambda host: host.stop(), lab.update, start_services):
        for host in lab.hosts:
            step(host)
    lab.await_health()
    writer.await_writes()
    writer.finish()
    damage = writer.find_damage(lab.hosts[0].address)
    if damage != Damage() or writer.error_statuses or lab.ceph.blocklist():
        raise AssertionError(f"{describe_damage(damage, [writer])}; blocklisted: {lab.ceph.blocklist()}")
    said(f"three hosts are updated: {writer.reconnects} reconnects, longest wait {writer.longest_wait:.2f} s")


def check_return(lab):
    for name, host in zip(("process-killed", "freeze"), lab.hosts, strict=False):
        result = measure_host_fault(lab, name, HOST_FAULTS[name], [host])
        if not result.has_passed:
            raise AssertionError(f"{name}: {result.figures}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--old", type=pathlib.Path, required=True, help="the older program")
    program = parser.parse_args().old.resolve()
    with open_lab(build=functools.partial(ReleasedLab, program=program)) as lab:
        check_update(lab)
        check_return(lab)
    return 0


if __name__ == "__main__":
    sys.exit(main())
