"""A second shared disk, with ext4. Each server has one volume, and takes the other one when it must."""

import contextlib
import functools

from ..share_clients import SHARE
from ..waiting import wait_until
from .client import new_client, serves
from .failovers import verified_writer
from .host import Host
from .installation import CONFIGURATION
from .network import FLOATING_ADDRESS
from .site import POLL_INTERVAL, RETURN_LIMIT, Site
from .tree_writer import TreeWriter
from .trial import Trial

SECOND_ADDRESS = "192.0.2.11"
SECOND_SHARE = "archive"
SECOND_DISK = "/dev/disk/by-id/wwn-0x60000000000000000e00000000010002"
SECOND_MOUNT_POINT = "/srv/archive"
SECOND_VOLUME = f"""
[[volume]]
id = 2
path = "{SECOND_MOUNT_POINT}"

[volume.device]
type = "reservation"
path = "{SECOND_DISK}"
"""


def await_owners(site: Site, *hosts: Host, with_standbys: bool = True) -> None:
    """Waits until each volume, in the order of their ids, is served by its host."""

    def is_served() -> bool:
        owners = [
            volume.owner for volume in site.volumes() if volume.is_served and (volume.standbys or not with_standbys)
        ]
        return owners == [host.node for host in hosts]

    wait_until(f"the owners are {[host.name for host in hosts]}", is_served, RETURN_LIMIT, POLL_INTERVAL)


def add_second_volume(trial: Trial) -> None:
    """Leaves both volumes on the standby of the trial."""
    site, owner, standby = trial.site, trial.owner, trial.standby
    lun = f"--tid 1 --lun 2 --backing-store {site.storage.spare_disk.device}"
    site.storage.run(f"tgtadm --mode logicalunit --op new {lun}")
    for host in site.servers:
        host.run(f"iscsiadm -m session --rescan; udevadm wait --timeout {RETURN_LIMIT} {SECOND_DISK}")
    standby.run(f"mkfs.ext4 -q {SECOND_DISK}; mount {SECOND_DISK} /mnt; chown holdfast: /mnt; umount /mnt")
    restart = f"""mkdir {SECOND_MOUNT_POINT}; cat >>{CONFIGURATION}; holdfast config check
        systemctl stop holdfast; systemctl stop holdfast-mount; systemctl start holdfast"""
    standby.run(restart, SECOND_VOLUME.encode())
    site.await_standby()
    owner.run(restart, SECOND_VOLUME.encode())
    await_owners(site, standby, standby)
    standby.run(f"holdfast share add {SECOND_SHARE} --path= --volume 2")
    standby.run(f"holdfast address add {SECOND_ADDRESS} --volume 2")
    wait_until("the second address serves", lambda: serves(SECOND_ADDRESS, SECOND_SHARE), RETURN_LIMIT)


def freeze_one_owner(trial: Trial, owners: list[Host], frozen: Host) -> None:
    (survivor,) = (host for host in owners if host is not frozen)
    for number, (volume, host) in enumerate(zip(trial.site.volumes(), owners, strict=True), 1):
        if volume.owner != host.node:
            trial.arbiter.run(f"holdfast volume move {number} --to {host.node}")
    await_owners(trial.site, *owners)
    places = [(SHARE, FLOATING_ADDRESS), (SECOND_SHARE, SECOND_ADDRESS)]
    with contextlib.ExitStack() as exits:
        writers = []
        for share, address in places:
            wait_until(f"{address} serves", functools.partial(serves, address, share), RETURN_LIMIT)
            writers.append(exits.enter_context(verified_writer(TreeWriter(new_client(share), address))))
        frozen.freeze()
        await_owners(trial.site, survivor, survivor, with_standbys=False)
        frozen.thaw()
        await_owners(trial.site, survivor, survivor)
    reconnects = writers[owners.index(survivor)].reconnects
    trial.check(reconnects == 0, f"the move of one volume has disturbed the client of {survivor.name}'s own")


def each_server_freezes(trial: Trial) -> None:
    add_second_volume(trial)
    for frozen in trial.site.servers:
        freeze_one_owner(trial, trial.site.servers, frozen)
