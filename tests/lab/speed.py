"""Measures Holdfast beside Samba on the same mounts of the lab, in turns, with `holdfast bench`.

Samba stores ACLs and streams, as Holdfast does. It runs without CTDB, so its three servers know nothing of each other.
Holdfast's share is not continuously available, because Samba syncs nothing either.
"""

import dataclasses
import json
import statistics
import subprocess
from collections.abc import Iterator

from cephfs_lab import CephFsLab
from devcluster import binary
from hosts import until
from lab_site import LabHost, require
from writer import PASSWORD, USER

SHARE = "plain"
SMB_PORT = 445
SAMBA_PORT = 4450
ROUNDS = 5
SECONDS = 3

SAMBA_CONFIGURATION = f"""[global]
server role = standalone server
private dir = /run/samba
state directory = /run/samba
cache directory = /run/samba
lock directory = /run/samba
smb ports = {SAMBA_PORT}
disable netbios = yes
load printers = no
disable spoolss = yes
kernel share modes = no
posix locking = no
map archive = no
vfs objects = streams_xattr acl_xattr
acl_xattr:ignore system acls = yes
[{SHARE}]
path = /srv/holdfast/samba
read only = no
"""


@dataclasses.dataclass
class Workload:
    """One client for each of `hosts` hosts runs the `measurement` of `holdfast bench`, all in one directory."""

    name: str
    measurement: str
    hosts: int = 1


WORKLOADS = [
    Workload("stat", "stat"),
    Workload("open, close", "open"),
    Workload("create, delete", "temp"),
    Workload("three hosts create", "temp", hosts=3),
]


def start_samba(host: LabHost) -> None:
    host.run("install -d -m 777 /srv/holdfast/samba && mkdir -p /run/samba /var/log/samba")
    host.file("/etc/samba/smb.conf").write_text(SAMBA_CONFIGURATION)
    host.run(f"useradd --no-log-init {USER} && printf '%s\\n' {PASSWORD} {PASSWORD} | smbpasswd -a -s {USER}")
    host.start_daemon("smbd", "smbd", "--foreground", "--no-process-group")
    until(f"Samba listens on {host.name}", lambda: host.run(f"ss -Hltn sport = {SAMBA_PORT}").stdout)


def operations_per_second(hosts: list[LabHost], port: int, measurement: str) -> float:
    servers = ",".join(f"{host.address}:{port}" for host in hosts)
    options = ["--only", measurement, "--clients", str(len(hosts)), "--seconds", str(SECONDS), "--cmac", "--json"]
    command = [binary(), "bench", f"//{servers}/{SHARE}", "--user", USER, *options]
    done = subprocess.run(command, input=f"{PASSWORD}\n", stdout=subprocess.PIPE, text=True, check=True)
    return json.loads(done.stdout)["measurements"][0]["operations_per_second"]


def compare(hosts: list[LabHost], measurement: str) -> str:
    ports = (SAMBA_PORT, SMB_PORT)
    rounds = [[operations_per_second(hosts, port, measurement) for port in ports] for _ in range(ROUNDS)]
    samba, holdfast = map(statistics.median, zip(*rounds, strict=True))
    ratios = sorted(own / peer for peer, own in rounds)
    return (
        f"Samba {samba:.0f}/s, Holdfast {holdfast:.0f}/s, "
        f"ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
    )


def measure_speed(lab: CephFsLab) -> Iterator[tuple[str, str]]:
    """The name and the figures of each workload."""
    require({"smbd": "samba"})
    lab.hosts[0].run(f"holdfast share add {SHARE} --path= --not-continuously-available")
    for host in lab.hosts:
        start_samba(host)
    for workload in WORKLOADS:
        yield workload.name, compare(lab.hosts[: workload.hosts], workload.measurement)
