"""The disks of all logs become slow together, as on one hypervisor. Requests wait, and no connection is cut."""

import contextlib
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from .cluster import NODES

pytestmark = pytest.mark.root

SLOW_SECONDS = int(os.environ.get("SLOW_LOG_SECONDS", "12"))


@contextlib.contextmanager
def delayed_syncs(cluster, seconds):
    """A delay ends early when its tracer does."""
    options = ["-f", "-o", os.devnull, "-e", "trace=fsync,fdatasync"]
    options += ["-e", f"inject=fsync,fdatasync:delay_enter={seconds}s"]
    with contextlib.ExitStack() as exits:
        for process in cluster.processes.values():
            tracer = subprocess.Popen(["strace", *options, "-p", str(process.pid)], stderr=subprocess.PIPE)
            exits.enter_context(tracer)
            exits.callback(tracer.terminate)
            assert b"attached" in tracer.stderr.readline()
        yield


def lock_until(handle, end):
    """Each request needs the log. Returns the longest that one has taken."""
    longest = 0.0
    while (started_at := time.monotonic()) < end:
        handle.lock(0, 1)
        longest = max(longest, time.monotonic() - started_at)
        handle.unlock(0, 1)
    return longest


@pytest.mark.parametrize(("delay", "seconds"), [(60, 10), (1, SLOW_SECONDS)], ids=["stall", "slow"])
def test_clients_keep_their_connections(cluster, delay, seconds):
    cluster.create()
    cluster.add_share()
    with ThreadPoolExecutor() as pool:
        handles = [cluster.client(node).open(f"file{node}") for node in NODES]
        with delayed_syncs(cluster, delay):
            end = time.monotonic() + seconds
            workers = [pool.submit(lock_until, handle, end + 1) for handle in handles]
            time.sleep(seconds)
        assert min(worker.result() for worker in workers) > 0.9, "the delay has not reached the log"
        for handle in handles:
            handle.close()
