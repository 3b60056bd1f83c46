"""Storage that stalls, and mounts that die or hang. Each of three nodes has its own FUSE mount of one directory.

A stall of all mounts fences nobody. A node whose mount dies hands its clients over, votes, and serves again once the
volume is mounted. A node whose mount alone hangs is fenced, because its clients wait for it on other nodes.
Takes root and bindfs.

The clients are those of drain.py: each writes without a stop through a persistent open with a lock.
"""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from drain import holdfast
from fences import begin, finish
from holdclient import Client
from membership import Pair, until

STALL_SECONDS = 8
LIMIT_SECONDS = 90
MOUNT_OPTIONS = "attr_timeout=0,entry_timeout=0,negative_timeout=0"
TIMERS = "[timers]\nstorage_stall_ms = 1000\nstorage_failover_ms = 5000\npeer_silence_ms = 2000\n"


class MountedCluster(Pair):
    """Three storage nodes. The fence command kills the FUSE server of a node, as an eviction would cut it off."""

    storage, arbiter = (1, 2, 3), 0

    def __enter__(self):
        self.mounts = {}
        (self.dir / "shared").mkdir()
        (self.dir / "fenced").touch()
        command = self.dir / "evict"
        command.write_text(
            f"#!/bin/sh\ncd {self.dir}\necho $HOLDFAST_NODE >>fenced\n"
            "if mv pid$HOLDFAST_NODE evicted; then kill -KILL $(cat evicted); fi\n"
        )
        command.chmod(0o755)
        try:
            for node in self.storage:
                self.mount_point(node).mkdir()
                self.mount(node)
            return super().__enter__()
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise

    def __exit__(self, *error):
        for node in self.mounts:
            self.unmount(node)
        super().__exit__(*error)

    def text(self, node):
        text = super().text(node).replace(str(self.dir / "volume"), str(self.mount_point(node)))
        return text + TIMERS + f'[fence]\ncommand = ["{self.dir / "evict"}"]\nuse = "command"\n'

    def mount_point(self, node):
        return self.dir / f"mount{node}"

    def mount(self, node):
        command = ["bindfs", "-f", "-o", MOUNT_OPTIONS, self.dir / "shared", self.mount_point(node)]
        self.mounts[node] = subprocess.Popen(command)
        (self.dir / f"pid{node}").write_text(str(self.mounts[node].pid))
        until("the volume is mounted", self.mount_point(node).is_mount, LIMIT_SECONDS)

    def unmount(self, node):
        self.mounts[node].kill()
        self.mounts[node].wait()
        subprocess.run(["umount", "--lazy", self.mount_point(node)], check=False)

    def nodes(self, asked):
        status = json.loads(holdfast("status", "--json", "--node-dir", self.node_dir(asked)))
        return {node["id"]: node for node in status["nodes"]}

    def await_volume_state(self, asked, node, state):
        def is_shown():
            return [trouble["state"] for trouble in self.nodes(asked)[node]["volume_troubles"]] == [state]

        until(f"node {asked} shows the volume of node {node} as {state}", is_shown, LIMIT_SECONDS)

    def await_service(self, node):
        until(f"node {node} serves", lambda: self.listens(node), LIMIT_SECONDS)

    def expect_fenced(self, *nodes):
        fenced = set(map(int, (self.dir / "fenced").read_text().split()))
        if fenced != set(nodes):
            raise AssertionError(f"the fence command ran for nodes {sorted(fenced)}")


def await_writes(writers):
    counts = [writer.written for writer in writers]

    def go_on():
        return all(writer.error or writer.written > count + 5 for writer, count in zip(writers, counts, strict=True))

    until("clients go on", go_on, LIMIT_SECONDS)


def all_mounts_stall(cluster):
    """A lock through node 2 has to wait for a write through node 1."""
    writers = begin(cluster, 1, 1)
    rival = Client(cluster.user, cluster.password, cluster.share, cluster.port)
    rival.connect(cluster.address(2))
    handle = rival.open("drain0.dat", persistent=False, durable=False, lease=0)
    locked = []
    locking = threading.Thread(target=lambda: locked.append(handle.lock(1 << 20, 1)), daemon=True)
    for mount in cluster.mounts.values():
        mount.send_signal(signal.SIGSTOP)
    time.sleep(0.5)
    locking.start()
    time.sleep(STALL_SECONDS)
    cluster.expect_fenced()
    cluster.await_volume_state(asked=3, node=1, state="stalled")
    for mount in cluster.mounts.values():
        mount.send_signal(signal.SIGCONT)
    locking.join(LIMIT_SECONDS)
    if not locked:
        raise AssertionError("the lock was not granted after the stall")
    handle.close()
    rival.drop()
    await_writes(writers)
    finish(cluster, writers, 3)
    cluster.expect_fenced()
    print(f"stall  all mounts stood still for {STALL_SECONDS} s, and nobody was fenced", flush=True)


def mount_dies(cluster):
    writers = begin(cluster, 1, 2)
    cluster.mounts[1].kill()
    await_writes(writers)
    cluster.await_volume_state(asked=2, node=1, state="missing")
    if cluster.listens(1):
        raise AssertionError("a node without storage takes clients")
    cluster.running[3].terminate()
    cluster.running[3].wait()
    # Every open needs a majority, which node 2 has only with the vote of node 1.
    pauses = finish(cluster, writers, 2)
    finish(cluster, begin(cluster, 2, 1), 2)
    cluster.serve(3)
    cluster.unmount(1)
    cluster.mount(1)
    for node in (1, 3):
        cluster.await_service(node)
    cluster.expect_fenced()
    print(f"death  clients paused {max(pauses):.1f} s at most; the node voted, and serves again", flush=True)


def mount_hangs(cluster):
    writers = begin(cluster, 1, 2)
    cluster.mounts[1].send_signal(signal.SIGSTOP)
    cluster.await_volume_state(asked=2, node=1, state="stalled")
    await_writes(writers)
    cluster.expect_fenced(1)
    pauses = finish(cluster, writers, 2)

    def starts_anew():
        # The node notices either the dead mount or the fence first. In the second case its process ends.
        if cluster.running[1].poll() is not None:
            cluster.serve(1)
        return "waits for its storage" in cluster.status(1)

    until("node 1 waits for its storage", starts_anew, LIMIT_SECONDS)
    cluster.await_volume_state(asked=2, node=1, state="missing")
    cluster.unmount(1)
    cluster.mount(1)
    cluster.await_service(1)
    print(f"hang   clients paused {max(pauses):.1f} s at most; the node was fenced, and serves again", flush=True)


def main():
    if os.geteuid() != 0 or not shutil.which("bindfs"):
        sys.exit("the test cannot run: it takes root, and apt-get install bindfs")
    with MountedCluster() as cluster:
        all_mounts_stall(cluster)
        mount_dies(cluster)
        mount_hangs(cluster)


if __name__ == "__main__":
    main()
