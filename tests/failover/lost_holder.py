"""A node is killed while it holds nothing, a whole volume, or 10,000 directories. Nothing may be lost.

Prints the blackout of a persistent handle, and the time until another node has granted a new open.
"""

import argparse
import json
import os
import pathlib
import signal
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import holdfast, volume_of, wait_until
from devcluster import DevCluster
from runner import new_client
from smbprotocol.open import CreateDisposition, CreateOptions
from smbtools import Smbclient

DIRECTORIES = 10_000
# One entry delegates so many directories of a listing.
BATCH = 64
PLAIN = {"persistent": False, "durable": False, "lease": 0}
DELETE = 0x10000


def holdings(cluster):
    """What the status says of node 1."""
    return json.loads(holdfast(cluster, "status", "--json"))["nodes"][0]


def hold_nothing(cluster, _client):
    wait_until("node 1 holds nothing", lambda: holdings(cluster)["delegations"] == 0)


def hold_volume(cluster, client):
    def holds_volume():
        client.open("first", **PLAIN).close()
        return holdings(cluster)["delegated_paths"] == ["/**"]

    wait_until("node 1 holds the volume", holds_volume)


def hold_directories(cluster, client):
    """A client of another node keeps node 1 from taking the volume. Each step of a walk gets a batch of directories."""
    colleague = new_client(cluster, 3)
    hold_nothing(cluster, client)
    listing = Smbclient.of(cluster, 1).do("ls many/*")
    names = [line.split()[0] for line in listing.splitlines() if line.startswith("  d")]
    # The first directory of a batch that is used counts as browsing, and the second one as a walk.
    entered = [name for number, name in enumerate(names) if number % BATCH == 1]
    walked = [name for number, name in enumerate(names) if number % BATCH == 0]
    Smbclient.of(cluster, 1).do(*(f"cd /many/{name}" for name in entered + walked))
    return colleague


def play_round(cluster, hold, number):
    """Returns the number of delegations, the blackout, and the time until a new open."""
    client = new_client(cluster, 1)
    kept = client.open(f"kept{number}")
    kept.write(0, b"kept")
    for name in ("created", "deleted"):
        handle = client.open(f"{name}{number}", disposition=CreateDisposition.FILE_CREATE, **PLAIN)
        handle.write(0, b"acknowledged")
        handle.close()
    client.open(f"deleted{number}", access=DELETE, options=CreateOptions.FILE_DELETE_ON_CLOSE, **PLAIN)
    colleague = hold(cluster, client)
    held = holdings(cluster)["delegations"]
    pid = cluster.pid(1)
    killed_at = time.monotonic()
    os.kill(pid, signal.SIGKILL)
    client.connect(cluster.address(2))
    kept.reconnect(client)
    assert bytes(kept.read(0, 4)) == b"kept"
    blackout = time.monotonic() - killed_at
    created = client.open(f"created{number}", disposition=CreateDisposition.FILE_OPEN, **PLAIN)
    until_open = time.monotonic() - killed_at
    assert bytes(created.read(0, 12)) == b"acknowledged"
    wait_until("the file is deleted", lambda: not (volume_of(cluster) / f"deleted{number}").exists())
    for handle in (kept, created):
        handle.close()
    for other in filter(None, (client, colleague)):
        other.drop()
    wait_until("node 1 restarts", lambda: cluster.pid(1) != pid)
    cluster.wait_all()
    return held, blackout, until_open


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    arguments = parser.parse_args()
    with DevCluster() as cluster:
        for number in range(DIRECTORIES):
            (volume_of(cluster) / "many" / f"d{number:05}").mkdir(parents=True)
        for hold in (hold_nothing, hold_volume, hold_directories):
            rounds = [play_round(cluster, hold, f"-{hold.__name__}-{it}") for it in range(arguments.rounds)]
            held, blackout, until_open = map(statistics.median, zip(*rounds, strict=True))
            print(
                f"  {hold.__name__}: {held} delegations, blackout {blackout:.3f} s, new open after {until_open:.3f} s"
            )
            assert (held > 0) == (hold != hold_nothing)


if __name__ == "__main__":
    main()
