"""A host loses its power together with Ceph's active metadata server, which runs on it. A standby takes over.

The second and the third host take turns. The first one stays, so that whatever a round leaves in its node adds up.
"""

import contextlib
import dataclasses
import datetime
import pathlib
import signal
import time
from collections.abc import Callable, Iterator

from ceph_cluster import CephCluster
from cephfs_lab import CephFsLab
from first_day import said
from hosts import until
from lab_site import LabHost
from writer import Damage, Writer

HANDLES = 3
# Shorter than Ceph's wait for the metadata server, and long enough that a busy machine makes no client leave its host.
SILENCE_LIMIT = 10
# Ceph gives a silent metadata server up after 15 s. The rest is for a busy machine.
TAKEOVER_LIMIT = 180


@dataclasses.dataclass
class Round:
    """`delay` is the time in seconds from the standby's being active until the last handle was back."""

    delay: float
    damage: Damage
    writers: list[Writer]


def mds_name(host: LabHost) -> str:
    return f"on-{host.name}"


def active_mds(fs_map: dict) -> str | None:
    daemons = fs_map["filesystems"][0]["mdsmap"]["info"].values()
    return next((daemon["name"] for daemon in daemons if daemon["state"] == "up:active"), None)


def await_map(ceph: CephCluster, what: str, condition: Callable[[dict], bool]) -> None:
    """Pauses between the queries, each of which takes a core for half a second."""
    until(what, lambda: condition(ceph.query("fs dump")) or time.sleep(1), TAKEOVER_LIMIT)


def await_active(ceph: CephCluster, name: str) -> None:
    await_map(ceph, f"mds.{name} is active", lambda fs_map: active_mds(fs_map) == name)


def active_since(ceph: CephCluster, name: str) -> float:
    """The time of the first map in which the active server is active, as the monitor has recorded it."""
    fs_map = ceph.query("fs dump")
    while active_mds(earlier := ceph.query(f"fs dump {fs_map['epoch'] - 1}")) == name:
        fs_map = earlier
    return datetime.datetime.fromisoformat(fs_map["filesystems"][0]["mdsmap"]["modified"]).timestamp()


def start_standby(ceph: CephCluster, host: LabHost, name: str) -> None:
    rights = "mon 'allow profile mds' mgr 'allow profile mds' osd 'allow *' mds 'allow *'"
    keyring = ceph.host.run(f"ceph auth get-or-create mds.{name} {rights}").stdout
    host.file(f"/var/lib/ceph/mds/ceph-{name}/keyring").write_text(keyring)
    host.start_daemon("ceph-mds", "ceph-mds", "--foreground", "--log-to-file=false", "--id", name)
    await_map(ceph, f"mds.{name} stands by", lambda fs_map: name in [each["name"] for each in fs_map["standbys"]])


def move_mds(ceph: CephCluster, source: LabHost, target: LabHost, name: str) -> None:
    start_standby(ceph, target, name)
    source.signal_program("ceph-mds", signal.SIGKILL)
    ceph.host.run("ceph mds fail 0")
    await_active(ceph, name)


def thread_names(host: LabHost) -> Iterator[str]:
    for process in host.processes("holdfast"):
        for path in pathlib.Path(f"/proc/{process}/task").glob("*/comm"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                yield path.read_text().strip()


def count_mds_clients(host: LabHost) -> int:
    """Without zombies: the first process of a lab host does not reap the child of a node that has ended."""
    count = 0
    for process in host.processes("holdfast-mds"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            count += "(zombie)" not in pathlib.Path(f"/proc/{process}/status").read_text()
    return count


def check_nothing_hangs(host: LabHost) -> None:
    until(f"no call to Ceph hangs on {host.name}", lambda: "ceph-call" not in thread_names(host))
    until(f"{host.name} has at most one MDS client", lambda: count_mds_clients(host) <= 1)


def lose_host(lab: CephFsLab, lost: LabHost, standby: LabHost, number: int) -> Round:
    start_standby(lab.ceph, standby, mds_name(standby))
    survivors = [host for host in lab.hosts if host is not lost]
    addresses = [host.address for host in (lost, *survivors)]
    writers = [Writer(f"mds-loss-{number}-{index}", addresses, SILENCE_LIMIT) for index in range(HANDLES)]
    for writer in writers:
        writer.start()
        writer.await_writes()
    lost.power_off()
    for writer in writers:
        writer.await_failover(TAKEOVER_LIMIT)
    for writer in writers:
        writer.finish()
    if any(writer.has_lost_handle for writer in writers):
        raise AssertionError("a handle is lost")
    await_active(lab.ceph, mds_name(standby))
    delay = max(writer.first_reconnect_at for writer in writers) - active_since(lab.ceph, mds_name(standby))
    said(f"mds-loss, {lost.name}: the handles are back {delay:.2f} s after the standby is active")
    for host in survivors:
        check_nothing_hangs(host)
    lab.boot(lost)
    lab.await_health()
    return Round(delay, sum((writer.find_damage(lost.address) for writer in writers), Damage()), writers)


def lose_hosts_with_mds(lab: CephFsLab, rounds: int) -> list[Round]:
    """Afterwards the only metadata server is on Ceph's host again."""
    _, active, standby = lab.hosts
    move_mds(lab.ceph, lab.ceph.host, active, mds_name(active))
    lab.await_health()
    results = []
    for number in range(rounds):
        results.append(lose_host(lab, active, standby, number))
        active, standby = standby, active
    move_mds(lab.ceph, active, lab.ceph.host, "a")
    lab.await_health()
    return results
