"""A standby whose disk loses its volatile cache in a power cut."""

import os
import statistics
import time

from ..share_clients import SHARE
from ..waiting import wait_until
from .client import connected, serves
from .site import MOUNT_POINT, boot
from .trial import OUTAGE_LIMIT, Trial

BLOCK = 4096
# Longer than the test takes to look at the disk, and short enough that DRBD keeps the peer.
FLUSH_MILLISECONDS = 200
OVERWRITES = 14
MEASURED_OVERWRITES = 200


def measure_overwrites(trial: Trial, handle) -> None:
    def device_writes() -> int:
        return int(trial.owner.run("cat /sys/block/drbd0/stat").split()[4])

    before = device_writes()
    seconds = []
    for _ in range(MEASURED_OVERWRITES):
        start = time.monotonic()
        handle.write(0, bytes(BLOCK))
        seconds.append(time.monotonic() - start)
    writes = (device_writes() - before) / MEASURED_OVERWRITES
    trial.figures.append(f"an overwrite takes {statistics.median(seconds) * 1000:.1f} ms, and {writes:.1f} requests")


def overwrites_outlast_the_cache_of_the_standby(trial: Trial) -> None:
    """An overwrite changes no metadata, so its sync can end in a flush without data, for which DRBD does not wait."""
    # The appends of the other client would flush the cache.
    trial.verify_client()
    disk = trial.standby.data_disk
    with connected() as client:
        handle = client.open("database")
        assert handle.is_persistent()
        block = os.urandom(BLOCK)
        handle.write(0, block)
        trial.owner.run(f"sync --file-system {MOUNT_POINT}")
        offset = disk.offset_of(block)
        measure_overwrites(trial, handle)
        disk.add_volatile_cache(FLUSH_MILLISECONDS)
        for _ in range(OVERWRITES):
            block = os.urandom(BLOCK)
            handle.write(0, block)
            if not (is_stable := disk.read(offset, BLOCK) == block):
                break
        # The power is cut at the worst moment.
        for host in (trial.standby, trial.owner):
            host.freeze()
        for host in (trial.standby, trial.owner):
            host.cut_power()
    trial.check(is_stable, "an overwrite was acknowledged before the standby's disk had it")
    boot(trial.standby)
    wait_until("the standby serves", serves, OUTAGE_LIMIT)
    survivor = trial.standby.run(f"od -An -v -tx1 {MOUNT_POINT}/{SHARE}/database")
    trial.check(bytes.fromhex(survivor) == block, "the last acknowledged overwrite is lost")
