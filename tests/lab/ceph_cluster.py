"""A minimal Ceph cluster with a file system: one daemon of each kind on one host, with the data in memory."""

import json
import uuid

from hosts import NETWORK, until

PROGRAMS = {
    "ceph": "ceph-common",
    "ceph-mon": "ceph-mon",
    "ceph-mgr": "ceph-mgr",
    "ceph-osd": "ceph-osd",
    "ceph-mds": "ceph-mds",
    "ceph-fuse": "ceph-fuse",
}
HOST_NUMBER = 20
FILE_SYSTEM = "files"

CONFIGURATION = f"""[global]
fsid = {{fsid}}
mon host = {{address}}
public network = {NETWORK}.0/24
auth allow insecure global id reclaim = false
log to file = false
mon cluster log to file = false
mon data avail crit = 1
mgr initial modules =
osd objectstore = memstore
memstore device bytes = {4 << 30}
osd crush chooseleaf type = 0
osd pool default size = 1
osd pool default pg autoscale mode = off
# An OSD without peers that was stopped for longer than its read lease would never serve again.
osd pool default read lease ratio = 50
"""

CREATE_MONITOR = """
mkdir -p /run/ceph /var/lib/ceph/mon/ceph-a /var/lib/ceph/mds/ceph-a /var/lib/ceph/osd/ceph-0
admin=/etc/ceph/ceph.client.admin.keyring
ceph-authtool --create-keyring $admin --gen-key --name client.admin \
    --cap mon 'allow *' --cap osd 'allow *' --cap mds 'allow *' --cap mgr 'allow *'
ceph-authtool --create-keyring /run/keyring --gen-key --name mon. --cap mon 'allow *' --import-keyring $admin
monmaptool --create --fsid {fsid} --addv a '[v2:{address}:3300,v1:{address}:6789]' /run/monmap
ceph-mon --mkfs --id a --monmap /run/monmap --keyring /run/keyring
"""
# Without a manager, mounts report no free space.
CREATE_MANAGER = """
mkdir -p /var/lib/ceph/mgr/ceph-a
ceph auth get-or-create mgr.a mon 'allow profile mgr' osd 'allow *' mds 'allow *' >/var/lib/ceph/mgr/ceph-a/keyring
"""
CREATE_OSD = """
ceph osd new {osd_uuid}
ceph auth get-or-create osd.0 mon 'allow profile osd' mgr 'allow profile osd' osd 'allow *' \
    >/var/lib/ceph/osd/ceph-0/keyring
ceph-osd --mkfs --id 0 --osd-uuid {osd_uuid}
"""
CREATE_FILE_SYSTEM = f"""
ceph auth get-or-create mds.a mon 'allow profile mds' mgr 'allow profile mds' osd 'allow *' mds 'allow *' \
    >/var/lib/ceph/mds/ceph-a/keyring
ceph osd pool create metadata 4
ceph osd pool create data 4
ceph fs new {FILE_SYSTEM} metadata data
"""


class CephCluster:
    """Runs on a host of its own, on which `ceph` has the administrator's key."""

    def __init__(self, host):
        self.host = host
        values = {"fsid": uuid.uuid4(), "osd_uuid": uuid.uuid4(), "address": self.host.address}
        self.host.file("/etc/ceph/ceph.conf").write_text(CONFIGURATION.format(**values))
        for script, daemon, name in (
            (CREATE_MONITOR, "ceph-mon", "a"),
            (CREATE_MANAGER, "ceph-mgr", "a"),
            (CREATE_OSD, "ceph-osd", "0"),
            (CREATE_FILE_SYSTEM, "ceph-mds", "a"),
        ):
            self.host.run("set -e" + script.format(**values))
            self.host.start_daemon(daemon, daemon, "--foreground", "--id", name)
        until("the file system is active", lambda: "up:active" in self.host.run("ceph mds stat").stdout, 180)
        until("the manager knows the capacity", lambda: self.query("df")["stats"]["total_avail_bytes"], 180)

    def query(self, command):
        return json.loads(self.host.run(f"ceph {command} --format json").stdout)

    def blocklist(self):
        """The client instances that Ceph refuses."""
        return set(self.query("osd dump")["blocklist"])
