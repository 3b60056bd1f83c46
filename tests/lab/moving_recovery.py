"""A moving volume after the worst cases: all hosts without power, a lost current copy, a damaged file system."""

import itertools
import time

from disk_host import DiskHost

# isort: split
from first_day import FLOATING, said
from hosts import until
from moving_cluster import MovingCluster, VolumeStatus
from tree_writer import TreeWriter, running_writer, verified_writer
from writer import serves

# How long the first host to return stays alone: long enough to start its node and its device.
ALONE_SECONDS = 3
# How long a cluster is watched in a state that it must not leave by itself.
WATCH_SECONDS = 8
# Offsets of the label, which the checksum of the superblock covers.
LABEL_OFFSETS = {"xfs": 108, "ext4": 1024 + 120}


def outdate_standby(cluster: MovingCluster, standby: DiskHost, writer: TreeWriter) -> None:
    cluster.cut_power(standby)
    cluster.await_status("the standby's copy is outdated", lambda status: status.is_outdated(standby))
    writer.await_writes()


def check_outdated_copy_waits(cluster: MovingCluster, host: DiskHost) -> str:
    """Returns the reason that the status gives."""

    def is_refused(status: VolumeStatus) -> bool:
        return status.owner != host.number and status.is_outdated(host) and not status.can_take(host)

    status = cluster.await_status("the volume has no owner", lambda now: now.state == "unowned" and now.problem)
    cluster.hold_status(f"{host.name} does not get the volume", is_refused, WATCH_SECONDS)
    if serves(host.address):
        raise AssertionError(f"{host.name} serves an outdated copy")
    return status.problem


def restart_site(cluster: MovingCluster, order: tuple[str, ...], has_outdated_copy: bool) -> None:
    """All hosts lose power, and return in the order of their roles."""
    owner, standby = cluster.roles()
    hosts = {"owner": owner, "standby": standby, "arbiter": cluster.arbiter}
    first, second, third = (hosts[role] for role in order)
    with verified_writer() as writer:
        if has_outdated_copy:
            outdate_standby(cluster, standby, writer)
        # In this order, no quorum is left that could record the loss of a server.
        cluster.cut_power(cluster.arbiter)
        for host in cluster.servers:
            if host.service:
                cluster.cut_power(host)
        cluster.boot(first, second, third)
        reconnects = writer.reconnects
        cluster.start_services(first)
        time.sleep(ALONE_SECONDS)
        cluster.start_services(second)
        if has_outdated_copy and third is owner:
            check_outdated_copy_waits(cluster, standby)
        else:
            until("two hosts serve the client", lambda: writer.has_lost_handle or writer.reconnects > reconnects)
        cluster.start_services(third)
        cluster.await_standby()


def restart_site_in_each_order(cluster: MovingCluster, has_outdated_copy: bool) -> str:
    orders = list(itertools.permutations(("owner", "standby", "arbiter")))
    for order in orders:
        restart_site(cluster, order, has_outdated_copy)
        said(f"the hosts have returned as {', '.join(order)}")
    return f"nothing is lost in {len(orders)} orders of return"


def force_outdated_copy(cluster: MovingCluster) -> str:
    owner, standby = cluster.roles()
    with verified_writer() as earlier_writer:
        pass
    with running_writer() as writer:
        outdate_standby(cluster, standby, writer)
        cluster.cut_power(owner)
        cluster.turn_on(standby)
        problem = check_outdated_copy_waits(cluster, standby)
        force = f"volume force 1 --node {standby.number}"
        refusal = cluster.administer(force, check=False)
        if refusal.returncode == 0 or "--accept-data-loss" not in refusal.stderr or cluster.status().owner:
            raise AssertionError(f"force does not ask for consent: {refusal}")
        cluster.administer(f"{force} --accept-data-loss")
        cluster.await_owner(standby)
        until("the client learns that its handles are closed", lambda: writer.has_lost_handle)
    # The old owner has to discard its own changes. The move shows that its copy is the forced one afterwards.
    with verified_writer():
        cluster.turn_on(owner)
        cluster.await_standby()
        cluster.administer(f"volume move 1 --to {owner.number}")
    earlier_writer.verify_files()
    return f"the status said: {problem}"


def toggle_superblock_damage(cluster: MovingCluster) -> None:
    offset = LABEL_OFFSETS[cluster.file_system]
    for path in cluster.device.images():
        with path.open("r+b") as image:
            image.seek(offset)
            (byte,) = image.read(1)
            image.seek(offset)
            image.write(bytes([byte ^ 1]))


def damage_file_system(cluster: MovingCluster) -> str:
    with verified_writer():
        for host in cluster.servers:
            cluster.cut_power(host)
        toggle_superblock_damage(cluster)
        cluster.turn_on(*cluster.servers)
        failed = cluster.await_status("the failed mount is reported", lambda now: now.state == "failed" and now.problem)
        cluster.hold_status(
            "the mount is not tried again",
            lambda status: (status.state, status.epoch) == ("failed", failed.epoch),
            WATCH_SECONDS,
        )
        if serves(FLOATING):
            raise AssertionError("a volume that has failed is served")
        toggle_superblock_damage(cluster)
        cluster.administer("volume move 1")
        cluster.await_standby()
    return f"the status said: {failed.problem}"
