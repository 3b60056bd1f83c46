"""Faults of a part that has no spare, and of all hosts. Requests wait, and the service returns by itself."""

import time
from collections.abc import Callable

from smbprotocol.open import CreateDisposition, CreateOptions

from ..waiting import poll, wait_until
from . import network
from .client import connected, serves
from .site import MOUNT_POINT, Device, boot
from .trial import Trial

ABSENCE_SECONDS = 60
# Longer than open-iscsi tries to log in by default.
LATE_STORAGE_SECONDS = 150
# The label of XFS, which the checksum of the superblock covers.
LABEL_OFFSET = 108

# Makes DRBD's `detach` take 4 s, so that a signal can arrive while the helper abandons a mount.
SLOW_DRBDSETUP = b"""#!/bin/sh
if [ "$1" = detach ]; then touch /run/detaching; sleep 4; fi
exec /opt/drbdsetup "$@"
"""


def open_directory(name: str, disposition: int) -> None:
    with connected("scratch") as client:
        options = CreateOptions.FILE_DIRECTORY_FILE
        client.open(name, disposition=disposition, options=options, persistent=False, durable=False, lease=None).close()


def interrupt(trial: Trial, set_link: Callable[[bool], None], report: str) -> None:
    """A directory on a share without continuous availability is only in the owner's cache when the link goes down."""
    trial.owner.run(f"""install -d -o holdfast -g holdfast {MOUNT_POINT}/scratch
        holdfast share add scratch --path scratch --not-continuously-available""")
    with trial.writer.idle():
        open_directory("acknowledged", CreateDisposition.FILE_CREATE)
        set_link(False)
    since = time.monotonic()
    trial.expect_report(since, report)
    time.sleep(max(0, since + ABSENCE_SECONDS - time.monotonic()))
    set_link(True)
    trial.expect_service()
    trial.site.await_health()
    # tgt refuses the owner's writes after it has logged in again, which costs the mount its cache.
    if trial.site.device is not Device.ISCSI:
        open_directory("acknowledged", CreateDisposition.FILE_OPEN)


def switch_is_away(trial: Trial) -> None:
    interrupt(trial, network.set_switch, "quorum|reach")


def storage_is_away(trial: Trial) -> None:
    number = trial.site.storage.number
    interrupt(trial, lambda is_up: network.plug_in(number) if is_up else network.unplug(number), "volume 1")


def storage_restarts(trial: Trial) -> None:
    """The target forgets its reservations."""
    trial.site.storage.shut_down()
    trial.site.storage.boot()
    trial.expect_service()


def cut_all_power(trial: Trial) -> None:
    # In this order, no quorum is left that could record the loss of a server.
    for host in (trial.arbiter, trial.standby, trial.owner):
        host.cut_power()


def storage_boots_late(trial: Trial) -> None:
    """The handle would expire during such an outage, so only its writes are checked."""
    trial.expect_service()
    trial.writer.close()
    cut_all_power(trial)
    trial.site.storage.shut_down()
    boot(*trial.site.members)
    since = time.monotonic()
    trial.expect_report(since, "volume 1")
    time.sleep(max(0, since + LATE_STORAGE_SECONDS - time.monotonic()))
    trial.site.storage.boot()
    trial.site.await_health()
    wait_until("the floating address serves", serves, 30)
    assert trial.writer.count_lost_writes() == 0
    trial.dismiss_client()


def all_hosts_lose_power(trial: Trial) -> None:
    """The service returns without the last owner."""
    cut_all_power(trial)
    boot(trial.standby, trial.arbiter)
    trial.expect_service()
    trial.owner.boot()


def hosts_shut_down_in_turn(trial: Trial) -> None:
    """As a UPS does it: arbiter, standby, owner. If the owner's helper abandons the mount, it is stopped just then."""
    owner = trial.owner
    owner.run("mv /usr/sbin/drbdsetup /opt")
    owner.write_file("/usr/sbin/drbdsetup", SLOW_DRBDSETUP, "755")
    trial.arbiter.shut_down()
    trial.standby.begin_shutdown()
    if poll(lambda: owner.succeeds("test -e /run/detaching"), 40, 0.3):
        owner.attempt("systemctl kill --kill-whom=main --signal=TERM holdfast-mount")
    owner.begin_shutdown()
    trial.standby.await_power_off()
    owner.await_power_off(90)
    boot(*trial.site.members)
    owner.run("mv /opt/drbdsetup /usr/sbin")
    trial.expect_service()


def toggle_superblock_damage(trial: Trial) -> None:
    for host in trial.site.servers:
        with host.data_disk.file.open("r+b") as disk:
            disk.seek(LABEL_OFFSET)
            (byte,) = disk.read(1)
            disk.seek(LABEL_OFFSET)
            disk.write(bytes([byte ^ 1]))


def file_system_is_damaged(trial: Trial) -> None:
    """Holdfast repairs nothing, and waits for the administrator."""
    site = trial.site
    cut_all_power(trial)
    toggle_superblock_damage(trial)
    boot(*site.members)
    site.await_volume("the failed mount is reported", lambda it: it.state == "failed" and it.problem)
    trial.expect_report(time.monotonic(), "volume 1")
    assert not serves(), "a volume that cannot be mounted is served"
    toggle_superblock_damage(trial)
    trial.follow_advice(trial.owner)
