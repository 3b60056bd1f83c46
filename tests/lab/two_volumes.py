"""Adds a second shared disk to a running cluster. Each server has one volume, and takes the other when it must."""

import json
import signal

from disk_host import SPARE_DISK, DiskHost

# isort: split
from cephfs_lab import start_services
from cluster_setup import CONFIGURATION
from first_day import by
from holdclient import STATUS_LOCK_NOT_GRANTED, Client, refused
from hosts import until
from kernel_host import SMB_PORT, accepts_connections
from moving_cluster import MOUNT_HELPER, RETURN_LIMIT, MovingCluster
from tree_writer import LOCKED_RANGE, ORDINARY_OPEN, PROBE_TIMEOUT, verified_writer
from writer import PASSWORD, RECONNECT_PATIENCE, USER

SECOND_ADDRESS = "192.0.2.11"
SECOND_SHARE = "archive"
SECOND_DISK = "/dev/sdb"
SECOND_MOUNT_POINT = "/srv/archive"
SECOND_VOLUME = f"""
[[volume]]
id = 2
path = "{SECOND_MOUNT_POINT}"

[volume.device]
type = "reservation"
path = "{SECOND_DISK}"
"""
CONTENT = b"acknowledged"


def await_volumes(cluster: MovingCluster, what: str, condition) -> list[int]:
    """Waits until both volumes are served and meet the condition. Returns their owners."""

    def owners() -> list[int] | None:
        volumes = json.loads(cluster.arbiter.run("holdfast volume list --json").stdout)
        is_met = all(volume["state"] == "served" and condition(volume) for volume in volumes)
        return [volume["owner"] for volume in volumes] if is_met and len(volumes) == 2 else None

    return until(what, owners, RETURN_LIMIT)


def await_standbys(cluster: MovingCluster) -> list[int]:
    def has_standby(volume: dict) -> bool:
        return sum(host["can_take"] for host in volume["hosts"]) == len(cluster.servers)

    return await_volumes(cluster, "both volumes have a standby", has_standby)


def restart_with_second_volume(host: DiskHost) -> None:
    host.run(f"mkdir {SECOND_MOUNT_POINT}")
    with host.file(CONFIGURATION).open("a") as configuration:
        configuration.write(SECOND_VOLUME)
    host.run("holdfast config check")
    host.service.kill()
    host.signal_daemon(MOUNT_HELPER, signal.SIGTERM)
    # The helper unmounts before it exits, and its lock keeps the next one out meanwhile.
    host.run(f"flock --wait {RETURN_LIMIT} /run/holdfast-mount/lock true")
    start_services(host)


def add_second_volume(cluster: MovingCluster) -> None:
    owner, standby = cluster.roles()
    cluster.device.add_disk()
    for host in cluster.servers:
        host.run(f"rm {SPARE_DISK} && iscsiadm -m session --rescan")
        host.run(f"timeout {RETURN_LIMIT} sh -c 'until [ -b {SECOND_DISK} ]; do sleep 0.05; done'")
    standby.run(f"mkfs.xfs {SECOND_DISK} && mount {SECOND_DISK} /mnt && chown holdfast: /mnt && umount /mnt")
    restart_with_second_volume(standby)
    await_volumes(cluster, "the second volume is served", lambda _: True)
    restart_with_second_volume(owner)
    await_standbys(cluster)
    standby.run(f"holdfast share add {SECOND_SHARE} --volume 2")
    by("moving-volumes.md", cluster.arbiter, f"holdfast address add {SECOND_ADDRESS} --volume 2")


def connect_to_second_share(client: Client) -> Client:
    until("the second address serves", lambda: accepts_connections(SECOND_ADDRESS, SMB_PORT, PROBE_TIMEOUT))
    return client.connect(SECOND_ADDRESS, timeout=RECONNECT_PATIENCE)


def serve_two_volumes(cluster: MovingCluster) -> str:
    """Freezes each server in turn, while a client works on either volume."""
    add_second_volume(cluster)
    first, second = cluster.servers
    client = Client(USER, PASSWORD, SECOND_SHARE, SMB_PORT)
    for frozen, survivor in ((first, second), (second, first)):
        cluster.administer(f"volume move 1 --to {first.number}")
        cluster.administer(f"volume move 2 --to {second.number}")
        if (owners := await_standbys(cluster)) != [first.number, second.number]:
            raise AssertionError(f"the owners are {owners}")
        handle = connect_to_second_share(client).open(frozen.name, lease=None)
        handle.write(0, CONTENT)
        handle.lock(*LOCKED_RANGE)
        with verified_writer() as writer:
            frozen.freeze()
            await_volumes(cluster, "one server has both", lambda volume, own=survivor.number: volume["owner"] == own)
            frozen.thaw()
            await_standbys(cluster)
        if frozen is second:
            if writer.reconnects:
                raise AssertionError("the move of the second volume has disturbed a client of the first")
            client.drop()
            handle.reconnect(connect_to_second_share(client))
        if handle.read(0, len(CONTENT)) != CONTENT:
            raise AssertionError("a write to the second volume is lost")
        rival = connect_to_second_share(Client(USER, PASSWORD, SECOND_SHARE, SMB_PORT))
        rival_handle = rival.open(frozen.name, **ORDINARY_OPEN)
        refused(lambda rival_handle=rival_handle: rival_handle.lock(*LOCKED_RANGE), STATUS_LOCK_NOT_GRANTED)
        handle.close()
        for each in (client, rival):
            each.drop()
    return "each server has taken the other's volume, and no client of its own has noticed"
