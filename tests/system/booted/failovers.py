"""Each kind of failover in turn, under a client that changes a tree. The pauses are those of docs/measurements.md."""

import contextlib
import os
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from ..waiting import poll
from . import network, rbd
from .client import new_client
from .host import Host
from .site import MOUNT_POINT, PEER_PORT, Device
from .tree_writer import TreeWriter
from .trial import OUTAGE_LIMIT, Trial

ROUNDS = int(os.environ.get("BOOTED_ROUNDS", "1"))
# For a kill to end the connection, or for a mirror to wait for the copy that is lost.
REACTION_SECONDS = 2

Step = Callable[[Host], object]


@dataclass(frozen=True)
class Event:
    name: str
    # Both steps get the host that had the role before the event.
    begin: Step
    end: Step = lambda _: None
    role: str = "owner"
    moves_volume: bool = True


MOVE = Event("planned move", lambda host: host.run("holdfast volume move 1"))
POWER_CUT = Event("the owner loses power", Host.cut_power, Host.boot)
FREEZE = Event("the owner is frozen", Host.freeze, Host.thaw)
EVENTS = [
    MOVE,
    POWER_CUT,
    FREEZE,
    Event(
        "the owner is cut off from the nodes",
        lambda host: network.block_port(host.number, PEER_PORT),
        lambda _: network.unblock_ports(),
    ),
    Event(
        "the owner's cable is pulled",
        lambda host: network.unplug(host.number),
        lambda host: network.plug_in(host.number),
    ),
    Event("the owner's process is killed", lambda host: host.signal_unit("holdfast", "KILL"), moves_volume=False),
    Event("the standby loses power", Host.cut_power, Host.boot, role="standby", moves_volume=False),
]


@contextlib.contextmanager
def verified_writer(writer: TreeWriter) -> Iterator[TreeWriter]:
    """The client works during the block, and must lose nothing."""
    writer.start()
    try:
        await_writes(writer)
        yield writer
        await_writes(writer)
        writer.verify()
    finally:
        writer.stop()


def await_writes(writer: TreeWriter) -> None:
    assert writer.writes_within(OUTAGE_LIMIT), writer.error or "the client of the tree is not served"


def play(trial: Trial, event: Event) -> float:
    """Returns the longest pause of the client, from the event until the host is a standby again."""
    site = trial.site
    owner, standby = site.roles()
    trial.epoch = site.await_standby().epoch
    host = owner if event.role == "owner" else standby
    with verified_writer(TreeWriter(new_client(), network.FLOATING_ADDRESS)) as writer:
        writer.longest_pause = 0.0
        event.begin(host)
        # The client comes first, because polls of the status would lengthen its pause.
        if event.moves_volume:
            poll(lambda: writer.reconnects or writer.error, OUTAGE_LIMIT, 0.1)
            site.await_owner(standby)
        else:
            time.sleep(REACTION_SECONDS)
        await_writes(writer)
        event.end(host)
        site.await_health()
        if not event.moves_volume:
            trial.expect_same_grant()
    return writer.longest_pause


def measure(trial: Trial, events: list[Event]) -> None:
    for event in events:
        pauses = [play(trial, event) for _ in range(ROUNDS)]
        trial.figures.append(f"{event.name}: {statistics.median(pauses):.1f} / {max(pauses):.1f} s")
    trial.verify_client()
    check_file_system(trial)


def check_file_system(trial: Trial) -> None:
    """Turns the servers off, and checks each copy of the XFS."""
    site = trial.site
    owner, standby = site.roles()
    for host in (owner, standby):
        # A bind mount without its submounts shows what the volume covers.
        strays = host.run(f"mount --bind / /mnt; ls -A /mnt{MOUNT_POINT}; umount /mnt")
        trial.check(not strays, f"{host.name} has files beneath the mount point: {strays}")
    owner.run(f"sync --file-system {MOUNT_POINT}")
    for host in (site.arbiter, standby, owner):
        host.cut_power()
    for copy in copies_of_volume(trial):
        # The mount replays the journal.
        script = f"mount -t xfs -o loop,nouuid {copy} /mnt; umount /mnt; xfs_repair -n -f {copy}"
        checked = subprocess.run(["unshare", "--mount", "sh", "-ec", script], capture_output=True, text=True)
        trial.check(checked.returncode == 0, f"xfs_repair of {copy.name}: {checked.stdout}{checked.stderr}")


def copies_of_volume(trial: Trial) -> list[Path]:
    site = trial.site
    if site.device is Device.RBD:
        return [rbd.export_image(site)]
    return [host.data_disk.file for host in (site.servers if site.device.is_mirror else [site.storage])]


def each_kind(trial: Trial) -> None:
    measure(trial, EVENTS)


def each_fence_of_rbd(trial: Trial) -> None:
    rbd.install_cluster(trial.site, trial.release)
    trial.start_client()
    measure(trial, [MOVE, POWER_CUT, FREEZE])
