"""Faults of one part while the cluster serves. They all follow one course, `SingleFault.play`."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from . import network
from .client import serves
from .disk import copy_sparse
from .host import Host
from .installation import DATA_DIRECTORY
from .site import MOUNT_POINT
from .trial import Trial, node

# Disks that die do not answer for about this many seconds, until the kernel gives them up.
HANG_SECONDS = 30
SLOW_DISK_MILLISECONDS = 150
NODE = "holdfast"
HELPER = "holdfast-mount"

Step = Callable[[Trial, Host], None]


def nothing(_trial: Trial, _host: Host) -> None:
    pass


@dataclass(frozen=True)
class SingleFault:
    """Each step gets the host that has the part."""

    begin: Step
    # What happens to the part when the fault has lasted for `seconds`, and has been reported.
    end: Step = nothing
    seconds: float = 0
    # A pattern for the part, which `status --check` must name beside the node. None if there is nothing to report.
    report: str | None = ""
    # The host's own node cannot answer.
    is_mute: bool = False
    # The repair may need the commands that `status` prints. Otherwise the cluster must recover by itself.
    needs_repair: bool = False

    def on(self, role: str, keeps_grant: bool = False) -> Callable[[Trial], None]:
        """The case for the host with this role. Unless that is the owner, the volume must stay where it is."""
        return lambda trial: self.play(trial, getattr(trial, role), keeps_grant or role != "owner")

    def play(self, trial: Trial, host: Host, keeps_grant: bool) -> None:
        self.begin(trial, host)
        since = time.monotonic()
        # The client comes first, because polls of the status would lengthen its pause.
        trial.writer.writes_within(15)
        if self.report is not None:
            trial.expect_report(since, node(host), self.report, mute=host if self.is_mute else None)
        time.sleep(max(0, since + self.seconds - time.monotonic()))
        trial.expect_service()
        trial.check(serves(), "a new client is not served during the fault")
        self.end(trial, host)
        if self.needs_repair:
            trial.follow_advice(host)
        trial.site.await_health()
        if keeps_grant:
            trial.expect_same_grant()


def fail_and_return(trial: Trial, host: Host) -> None:
    host.data_disk.fail()
    time.sleep(5)
    trial.expect_service()
    host.data_disk.work()


def return_with_older_content(trial: Trial, host: Host) -> None:
    """The disk is put back to a snapshot, after its host has been a standby with later writes."""
    snapshot = trial.site.directory / "snapshot"
    host.shut_down()
    copy_sparse(host.data_disk.file, snapshot)
    host.boot()
    trial.site.await_health()
    trial.expect_service()
    host.shut_down()
    snapshot.replace(host.data_disk.file)


def fill_log_disk(_trial: Trial, host: Host) -> None:
    # The command ends with an error when it has reached its goal.
    host.attempt(f"""for size in 16M 4K; do
        while fallocate --length $size $(mktemp -u {DATA_DIRECTORY}/filler.XXXXXX); do :; done
        done""")


def repair_log_disk(_trial: Trial, host: Host) -> None:
    """The file system has become read-only, which only a new mount ends."""
    host.log_disk.work()
    host.run(f"""systemctl stop holdfast
        umount {DATA_DIRECTORY}
        e2fsck -p /dev/mapper/log || [ $? = 1 ]
        mount {DATA_DIRECTORY}
        systemctl start --no-block holdfast""")


def thaw_file_system(_trial: Trial, host: Host) -> None:
    # This fails if the helper has thawed or unmounted the file system already.
    host.attempt(f"fsfreeze --unfreeze {MOUNT_POINT}")


def frozen(unit: str) -> SingleFault:
    return SingleFault(
        begin=lambda _, host: host.signal_unit(unit, "STOP"),
        # This fails if systemd has replaced the process already.
        end=lambda _, host: host.attempt(f"systemctl kill --kill-whom=main --signal=CONT {unit}"),
        seconds=20,
        report="" if unit == NODE else "helper|holdfast-mount",
        is_mute=unit == NODE,
    )


def killed(unit: str) -> SingleFault:
    return SingleFault(lambda _, host: host.signal_unit(unit, "KILL"), seconds=10, report=None)


DISK = r"disk|device|storage|/dev/"
POWER_CUT = SingleFault(lambda _, host: host.cut_power(), lambda _, host: host.boot())
SHUTDOWN = SingleFault(lambda _, host: host.shut_down(), lambda _, host: host.boot())
HOST_FREEZES = SingleFault(lambda _, host: host.freeze(), lambda _, host: host.thaw())
CABLE_IS_PULLED = SingleFault(
    lambda _, host: network.unplug(host.number), lambda _, host: network.plug_in(host.number), is_mute=True
)
DEVICE_LINK_IS_LOST = SingleFault(
    begin=lambda trial, host: network.block_port(host.number, trial.site.device.tcp_port),
    end=lambda *_: network.unblock_ports(),
    report=f"connect|link|network|replicat|{DISK}",
)
DISK_HANGS = SingleFault(
    lambda _, host: host.data_disk.hang(), lambda _, host: host.data_disk.work(), HANG_SECONDS, DISK, needs_repair=True
)
DISK_HANGS_AND_FAILS = SingleFault(
    lambda _, host: host.data_disk.hang(), fail_and_return, HANG_SECONDS, DISK, needs_repair=True
)
DISK_FAILS = SingleFault(
    lambda _, host: host.data_disk.fail(), lambda _, host: host.data_disk.work(), report=DISK, needs_repair=True
)
DISK_IS_REPLACED = SingleFault(
    lambda _, host: host.data_disk.fail(), lambda _, host: host.data_disk.replace(), report=DISK, needs_repair=True
)
DISK_IS_RESTORED = SingleFault(return_with_older_content, lambda _, host: host.boot(), needs_repair=True)
DISK_IS_SLOW = SingleFault(
    lambda _, host: host.data_disk.slow_down(SLOW_DISK_MILLISECONDS), lambda _, host: host.data_disk.work(), 20, None
)
LOG_DISK_IS_FULL = SingleFault(
    fill_log_disk, lambda _, host: host.run(f"rm {DATA_DIRECTORY}/filler.*"), 20, "log|data directory|full"
)
LOG_DISK_HANGS = SingleFault(
    lambda _, host: host.log_disk.hang(), lambda _, host: host.log_disk.work(), 20, is_mute=True
)
LOG_DISK_FAILS = SingleFault(lambda _, host: host.log_disk.fail(), repair_log_disk, 20, is_mute=True)
FILE_SYSTEM_SHUTS_DOWN = SingleFault(
    lambda _, host: host.run(f"xfs_io -x -c shutdown {MOUNT_POINT}"), seconds=10, report=None
)
FILE_SYSTEM_FREEZES = SingleFault(
    lambda _, host: host.run(f"fsfreeze --freeze {MOUNT_POINT}"), thaw_file_system, 20, None
)
