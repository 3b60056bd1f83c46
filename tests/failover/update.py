"""What clients notice while a cluster of the previous release is updated, one node after the other: only pauses.

Clients write without a stop through persistent opens with locks, and others open and close files. Each node is
stopped in order and started as the program to be judged (HOLDFAST_BIN, or this clone's release build). The new version
of the state machine begins by itself once all nodes are updated; after that, the older program is turned away. With
root, a Linux kernel writes to a mount meanwhile. Nodes hold delegations when the update begins, and file ids stay the
same. A second cluster first loses a leader of each program while versions are mixed, and nodes go back to the older one.
"""
import argparse
import contextlib
import json
import os
import pathlib
import signal
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))

from devcluster import DevCluster, binary
from drain import holdfast
from membership import Load, Members, Reopener, refused, until
from runner import check, new_client
from update_clients import LOG_DELEGATIONS, DelegatedOpen, KernelMount, file_ids
from update_failovers import fail_over_between

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "linux_client"))

from linux_client import lacks
from mounts import enter_own_network

# The state machine version of the previous release.
OLD_VERSION = 24


def is_alive(pid):
    try:
        os.kill(pid, 0)
        return True
    except ProcessLookupError:
        return False


def stop(cluster, node):
    pid = cluster.pid(node)
    os.kill(pid, signal.SIGTERM)
    until(f"node {node} ends", lambda: not is_alive(pid))


def files_away(cluster):
    """Opens that wait for their clients, by number."""
    shown = json.loads(holdfast("file", "list", "--json", "--node-dir", cluster.node_dir(1)))
    return [file["id"] for file in shown if file["node"] is None]


def update(cluster, members, load, mount, delegated):
    away = new_client(cluster, 2)
    if not away.open("away.dat", lease=0).is_persistent():
        raise AssertionError("the open is not persistent")
    away.drop()
    for node in range(1, cluster.count + 1):
        load.begin()
        stop(cluster, node)
        members.serve(node, members.settings(node))
        members.serves(node)
        time.sleep(1.0)
        if mount:
            mount.wait_for_progress()
        if node == 1:
            delegated[0].check_excludes_others(node)
        print(f"node {node} updated; {load.told()}", flush=True)
        if node < cluster.count:
            left = list(range(node + 1, cluster.count + 1))
            until("older nodes are named", lambda: members.status(1)["outdated_nodes"] == left)  # noqa: B023
            active = members.status(1)["active_state_machine_version"]
            check(active == OLD_VERSION, f"state machine {active} is active while nodes {left} are older")
    until("no node is older", lambda: members.status(1)["outdated_nodes"] == [])
    newest = members.status(1)["state_machine_version"]
    until("the new version begins", lambda: members.status(1)["active_state_machine_version"] == newest)
    waiting = files_away(cluster)
    if len(waiting) != 1 + len(delegated):
        raise AssertionError(f"{waiting} wait for their clients")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--old", type=pathlib.Path, required=True, help="the program of the previous release")
    parser.add_argument("--clients", type=int, default=3)
    arguments = parser.parse_args()
    # Its own node goes: a persistent open whose answer was lost would keep the next one out.
    Reopener.how = {"persistent": False, "durable": False}
    old, new = str(arguments.old.resolve()), str(binary())
    if lacking := lacks():
        print(f"left out: the kernel mount, because {lacking}")
    else:
        enter_own_network()
    os.environ["HOLDFAST_BIN"] = old
    with DevCluster(extra=["--no-respawn"]) as cluster:
        os.environ["HOLDFAST_BIN"] = new
        fail_over_between(cluster, old, new, OLD_VERSION, arguments.clients)
    os.environ["HOLDFAST_BIN"] = old
    os.environ["HOLDFAST_LOG"] = LOG_DELEGATIONS
    with DevCluster(extra=["--no-respawn"]) as cluster, contextlib.ExitStack() as mounts:
        os.environ["HOLDFAST_BIN"] = new
        members = Members(cluster)
        try:
            mount = None if lacking else mounts.enter_context(KernelMount(cluster, 2))
            if mount:
                mount.wait_for_progress()
            load = Load(cluster, arguments.clients, [[1, 2, 3], [2, 3, 1], [3, 1, 2]], opener=1)
            names = ["", "closed.dat", "drain0.dat"]
            ids = file_ids(cluster, 1, names)
            delegated = [DelegatedOpen(cluster, node) for node in (2, 3)]
            update(cluster, members, load, mount, delegated)
            for held in delegated:
                held.check_reconnects(1)
            for node in range(1, cluster.count + 1):
                check(file_ids(cluster, node, names) == ids, f"node {node} reports other file ids")
            if mount:
                # The mount has signed so far. It must reclaim its files in an encrypted session.
                members.running[2].terminate()
                until("node 2 ends", lambda: members.running[2].poll() is not None)
                members.serve(2, members.settings(2))
                members.serves(2)
                mount.wait_for_progress()
                mount.finish()
            written = load.end(asked=2)
            print(f"{written} blocks written, none lost; what is new has begun")
            members.running[3].terminate()
            members.running[3].wait(30)
            os.environ["HOLDFAST_BIN"] = old
            refused("has to be updated", "serve", "--config", members.settings(3))
            print("the older program is turned away")
        finally:
            members.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
