"""A moving volume on the emulated device of `holdfast dev` and `holdfast chaos`. Needs no root."""

import json
import os
import pathlib
import signal
import sys

CLIENTS = pathlib.Path(__file__).resolve().parents[1] / "clients"
sys.path.insert(0, str(CLIENTS))

from administration import holdfast, wait_until
from devcluster import DevCluster, binary
from holdclient import refused
from runner import check, new_client, run_each
from smbtools import run

STATUS_LOCK_NOT_GRANTED = 0xC0000055
NODES = (1, 2, 3)


def volume(cluster, node):
    (listed,) = json.loads(holdfast(cluster, "volume", "list", "--json", node=node))
    return listed


def await_owner(cluster):
    """The node that serves, once all others are standbys."""
    wait_until("all nodes have joined", lambda: all("volume 1 " in cluster.status(node) for node in NODES))

    def is_settled():
        now = volume(cluster, 1)
        return now["state"] == "served" and all(host["can_take"] for host in now["hosts"])

    wait_until("the volume is served, and has its standbys", is_settled)
    owner = volume(cluster, 1)["owner"]
    wait_until("only the owner listens", lambda: [node for node in NODES if cluster.listens(node)] == [owner])
    return owner


def check_handle_follows(cluster, name, disturb):
    """`disturb` gets the owner and a standby, and takes the volume away from the owner."""
    owner = await_owner(cluster)
    standby = owner % len(NODES) + 1
    client = new_client(cluster, owner)
    handle = client.open(name, lease=0)
    handle.write(0, b"acknowledged")
    handle.lock(0, 1)
    disturb(owner, standby)
    wait_until("another node has the volume", lambda: volume(cluster, standby)["owner"] not in (None, owner))
    successor = volume(cluster, standby)["owner"]
    wait_until("the new owner listens", lambda: cluster.listens(successor))
    handle.reconnect(client.connect(cluster.address(successor)))
    check(handle.read(0, 12) == b"acknowledged", "a write is lost")
    rival = new_client(cluster, successor).open(name, lease=0)
    refused(lambda: rival.lock(0, 1), STATUS_LOCK_NOT_GRANTED)
    rival.close()
    handle.close()
    return owner


def a_standby_is_healthy(cluster):
    owner = await_owner(cluster)
    standby = owner % len(NODES) + 1
    check("is a standby" in holdfast(cluster, "status", "--check", node=standby), "the standby is not healthy")
    check(f"served by node {owner}" in cluster.status(standby), "the status does not name the owner")
    holdfast(cluster, "share", "add", "from-standby", "--path", "from-standby", "--create-directory", node=standby)


def a_command_moves_the_volume(cluster):
    check_handle_follows(cluster, "moved", lambda _, to: holdfast(cluster, "volume", "move", "1", "--to", to))


def a_drain_moves_the_volume(cluster):
    drained = check_handle_follows(cluster, "drained", lambda owner, _: holdfast(cluster, "node", "drain", owner))
    holdfast(cluster, "node", "resume", drained)


def a_frozen_owner_loses_the_volume(cluster):
    check_handle_follows(cluster, "frozen", lambda owner, _: os.kill(cluster.pid(owner), signal.SIGSTOP))


def a_drill_fences_the_owner(cluster):
    standby = await_owner(cluster) % len(NODES) + 1
    output = holdfast(cluster, "drill", "--yes", node=standby)
    check("PASSED" in output and "is a standby again" in output, output)
    check(not list((cluster.dir / "cluster" / "volume").glob("holdfast-drill-*")), "the drill's file is left")


def a_program_survives_chaos(_):
    faults = "crash,freeze,drain,restart"
    editor = [sys.executable, CLIENTS / "editor.py"]
    run(binary(), "chaos", "--moving-volume", "--seed", "1", "--rounds", "4", "--faults", faults, "--", *editor)


def main():
    tests = [
        a_standby_is_healthy,
        a_command_moves_the_volume,
        a_drain_moves_the_volume,
        a_frozen_owner_loses_the_volume,
        a_drill_fences_the_owner,
        a_program_survives_chaos,
    ]
    with DevCluster(extra=["--moving-volume"]) as cluster:
        return run_each(tests, cluster, cluster) > 0


if __name__ == "__main__":
    sys.exit(main())
