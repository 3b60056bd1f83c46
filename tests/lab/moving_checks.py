"""What an administrator checks on the servers of a moving volume: `config check`, and the manual's failover test."""

import contextlib
import re
from collections.abc import Iterator

from disk_host import SPARE_DISK, DiskHost

# isort: split
from cluster_setup import CONFIGURATION
from first_day import by
from moving_cluster import MOUNT_POINT, MovingCluster, log
from tree_writer import verified_writer


@contextlib.contextmanager
def replaced_text(host: DiskHost, path: str, pattern: str, replacement: str) -> Iterator[None]:
    file = host.file(path)
    original = file.read_text()
    file.write_text(re.sub(pattern, replacement, original, count=1))
    try:
        yield
    finally:
        file.write_text(original)


def expect_refusal(host: DiskHost, cause: str) -> None:
    result = host.run("holdfast config check", check=False)
    output = result.stdout + result.stderr
    log.info("config check says: %s", output.strip())
    if result.returncode == 0 or cause not in output:
        raise AssertionError(f"config check does not refuse the device with the word {cause!r}: {result}")


def refuse_bad_devices(cluster: MovingCluster) -> str:
    owner, standby = cluster.roles()
    device = cluster.device
    # On the owner, this shares the mount that is there. On the standby, it could destroy the file system.
    owner.run(f"mount {device.path} /mnt")
    expect_refusal(owner, "/mnt")
    owner.run("umount /mnt")
    edits = [("/etc/fstab", r"\Z", f"{device.path} {MOUNT_POINT} {cluster.file_system} defaults 0 0\n", "fstab")]
    if device.is_replicated:
        edits.append((device.resource_file, "protocol C", "protocol A", "protocol"))
        edits.append((device.resource_file, "resource-and-stonith", "resource-only", "fencing"))
    else:
        edits.append((CONFIGURATION, re.escape(device.path), SPARE_DISK, "reservation"))
    for path, pattern, replacement, cause in edits:
        with replaced_text(standby, path, pattern, replacement):
            expect_refusal(standby, cause)
    for host in cluster.servers:
        host.run("holdfast config check")
    return f"{1 + len(edits)} bad devices are refused"


def run_doctor_and_move(cluster: MovingCluster) -> str:
    page = cluster.device.page
    owner, standby = cluster.roles()
    with verified_writer() as writer:
        for host in (owner, standby):
            report = by(page, host, "holdfast doctor")
            log.info("doctor on %s says:\n%s", host.name, report)
            if not re.search(r"^ok .*fence", report, re.MULTILINE | re.IGNORECASE):
                raise AssertionError(f"doctor has not tested the fence of {host.name}:\n{report}")
        if writer.reconnects:
            raise AssertionError("doctor has disturbed the client")
        by(page, owner, "holdfast volume move 1")
        log.info("volume list says:\n%s", by(page, owner, "holdfast volume list"))
        if not cluster.status().is_served_by(standby):
            raise AssertionError(f"the move has returned before {standby.name} serves")
    return "doctor passes on the owner and the standby"


def run_drill(cluster: MovingCluster) -> str:
    _, standby = cluster.roles()
    report = by(cluster.device.page, standby, "holdfast drill --yes")
    log.info("drill says:\n%s", report)
    if not cluster.await_standby().is_served_by(standby):
        raise AssertionError(f"the drill has not moved the volume:\n{report}")
    return re.search(r"^PASSED: (.*)", report, re.MULTILINE)[1]
