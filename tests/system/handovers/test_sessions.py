"""What a session has, and waits for, after its connection has moved."""

import itertools
import multiprocessing
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from holdclient import RH, STATUS_LOCK_NOT_GRANTED, refused
from smbprotocol.exceptions import NotifyEnumDir
from smbprotocol.file_info import FileInformationClass
from smbprotocol.open import LockFlags, QueryDirectoryFlags, SMB2LockElement

from ..booted.client import new_client
from ..booted.network import FLOATING_ADDRESS
from ..cluster import NODES
from ..programs.faults import PLANNED_STOPS
from ..share_clients import VOLATILE, begin_watch, open_directory
from ..waiting import PATIENCE_SECONDS

pytestmark = [pytest.mark.root, pytest.mark.slow]

CONNECTIONS = int(os.environ.get("HANDOVER_CONNECTIONS", "100"))
OPENS_PER_CONNECTION = 25
# Connections of one process. smbprotocol uses select, which fails beyond 1,024 descriptors.
BATCH_MAX = 500


def connect(address=FLOATING_ADDRESS):
    return new_client().connect(address, timeout=PATIENCE_SECONDS)


def list_names(directory, flags=0):
    entries = directory.open.query_directory("*", FileInformationClass.FILE_NAMES_INFORMATION, flags)
    return [entry["file_name"].get_value().decode("utf-16-le") for entry in entries]


def wait_for_lock(handle):
    element = SMB2LockElement()
    element["offset"], element["length"], element["flags"] = 0, 1, LockFlags.SMB2_LOCKFLAG_EXCLUSIVE_LOCK
    handle.open.lock([element])


@pytest.mark.parametrize("stop", PLANNED_STOPS)
def test_locks_breaks_watches_and_listings_continue(share, stop):
    (share.cluster.volume / "folder").mkdir()
    for name in "abcd":
        (share.cluster.volume / "folder" / name).touch()
    holder = share.holder()
    client, neighbour = connect(), connect(share.cluster.hosts.address(holder % len(NODES) + 1))
    client.open("locked", **VOLATILE).lock(0, 1)
    blocker = neighbour.open("wanted", **VOLATILE)
    blocker.lock(0, 1)
    leased = client.open("leased", persistent=False, durable=False)
    listing = open_directory(client, "folder", **VOLATILE)
    names = [name for _ in range(4) for name in list_names(listing, QueryDirectoryFlags.SMB2_RETURN_SINGLE_ENTRY)]
    watch = begin_watch(open_directory(client, "folder", **VOLATILE))
    pool = ThreadPoolExecutor()
    waiting_lock = pool.submit(wait_for_lock, client.open("wanted", **VOLATILE))
    contender = pool.submit(neighbour.open, "leased", **VOLATILE)
    assert client.breaks.get(timeout=PATIENCE_SECONDS)[2] == RH

    stop(share, holder)

    assert share.holder() != holder
    assert not waiting_lock.done() and not contender.done() and client.breaks.empty()
    client.acknowledge(leased.lease_key, RH)
    contender.result(PATIENCE_SECONDS)
    blocker.unlock(0, 1)
    waiting_lock.result(PATIENCE_SECONDS)
    refused(lambda: neighbour.open("locked", **VOLATILE).lock(0, 1), STATUS_LOCK_NOT_GRANTED)
    assert names + list_names(listing) == [".", "..", *"abcd"]
    # No node has watched during the move, so the client is told to list the directory again.
    with pytest.raises(NotifyEnumDir):
        client.connection.receive(watch, timeout=PATIENCE_SECONDS)


def hold_opens(numbers, barrier):
    """Opens files on a connection for each number, waits for the drain, and writes on each connection."""
    clients = {number: connect() for number in numbers}
    handles = [
        client.open(f"{number}-{index}", **VOLATILE)
        for number, client in clients.items()
        for index in range(OPENS_PER_CONNECTION)
    ]
    barrier.wait()
    barrier.wait()
    for handle in handles[:: OPENS_PER_CONNECTION - 1]:
        handle.write(0, b"still open")


@pytest.mark.parametrize("connections", [1, CONNECTIONS])
def test_a_drain_does_not_wait_for_idle_opens(share, connections):
    for number, index in itertools.product(range(connections), range(OPENS_PER_CONNECTION)):
        (share.cluster.volume / f"{number}-{index}").touch()
    batches = [range(connections)[first:][:BATCH_MAX] for first in range(0, connections, BATCH_MAX)]
    barrier = multiprocessing.Barrier(len(batches) + 1)
    processes = [multiprocessing.Process(target=hold_opens, args=(batch, barrier), daemon=True) for batch in batches]
    for process in processes:
        process.start()
    barrier.wait(5 * PATIENCE_SECONDS)
    holder = share.holder()
    began_at = time.monotonic()
    drain = share.cluster.administer(holder, "node", "drain", holder)
    print(f"\ndrain of {connections} connections: {time.monotonic() - began_at:.2f} s")
    assert f"Handed over {connections} connection" in drain.stdout and "cut off" not in drain.stderr
    barrier.wait(PATIENCE_SECONDS)
    for process in processes:
        process.join(PATIENCE_SECONDS)
        assert process.exitcode == 0
