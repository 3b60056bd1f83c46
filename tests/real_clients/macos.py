"""The opens and locks of macOS 14, 15 and 26 survive failovers in a row on the default share, with calls under way.

No Mac takes part. smbprotocol sends the requests that Apple's client sends."""

import concurrent.futures
import contextlib
import os
import pathlib
import signal
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import holdfast, restart
from devcluster import DevCluster
from holdclient import STATUS_LOCK_NOT_GRANTED, STATUS_SHARING_VIOLATION, refused
from mac import READ_ATTRIBUTES, VERSIONS, CallUnderWay, Mac, MacFile
from smbprotocol.open import LockFlags, SMB2LockElement

# The share access of each kind of open.
KINDS = {"unread": 7, "written": 7, "O_SHLOCK": 5, "O_EXLOCK": 0, "flock": 7}
OUTAGE_SECONDS = 5


def lock(handle):
    element = SMB2LockElement()
    element["offset"], element["length"] = 0, 2**63 - 1
    element["flags"] = LockFlags.SMB2_LOCKFLAG_EXCLUSIVE_LOCK | LockFlags.SMB2_LOCKFLAG_FAIL_IMMEDIATELY
    handle.lock([element])


class WorkingMac:
    """A Mac with one open of each kind."""

    def __init__(self, cluster, version, node):
        self.mac = Mac(cluster, version).connect(node)
        self.files = {kind: MacFile(self.mac, f"{version}-{kind}", share).open() for kind, share in KINDS.items()}
        lock(self.files["flock"].handle)

    def begin_calls(self):
        self.data = os.urandom(16)
        # The Mac does not get the response to this CREATE.
        self.new_file = MacFile(self.mac, self.data.hex()).open()
        self.write = CallUnderWay(self.files["written"], self.data)

    def reconnect(self, node, before_reclaim=lambda: None):
        self.mac.connect(node)
        for file in self.files.values():
            before_reclaim()
            file.reclaim()

    def finish_calls(self):
        self.write.repeat()
        assert self.files["written"].handle.read(0, len(self.data)) == self.data
        self.new_file.open().handle.close()

    def check_opens(self, colleague):
        for file in self.files.values():
            colleague.create(file.name, READ_ATTRIBUTES)[0].close()
        for kind in ("O_SHLOCK", "O_EXLOCK"):
            refused(lambda kind=kind: colleague.create(self.files[kind].name), STATUS_SHARING_VIOLATION)
        with contextlib.closing(colleague.create(self.files["flock"].name)[0]) as handle:
            refused(lambda: lock(handle), STATUS_LOCK_NOT_GRANTED)


def for_each(macs, action):
    with concurrent.futures.ThreadPoolExecutor(len(macs)) as pool:
        list(pool.map(action, macs))


def node_is_killed(cluster, macs, node, next_node):
    restart(cluster, node)
    colleague = Mac(cluster, 15).connect(node)
    for mac in macs:
        colleague.create(mac.files["written"].name)[0].close()
    for_each(macs, lambda mac: mac.reconnect(next_node))


def second_drain_during_the_reclaims(cluster, macs, node, next_node):
    (third_node,) = {1, 2, 3} - {node, next_node}
    holdfast(cluster, "node", "drain", node)
    holdfast(cluster, "node", "resume", node)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        drains = []
        all_logged_on = threading.Barrier(
            len(macs), lambda: drains or drains.append(pool.submit(holdfast, cluster, "node", "drain", third_node))
        )

        def reclaim_slowly():
            all_logged_on.wait(60)
            time.sleep(0.4)

        for_each(macs, lambda mac: mac.reconnect(third_node, reclaim_slowly))
        drains[0].result()
    holdfast(cluster, "node", "resume", third_node)
    for_each(macs, lambda mac: mac.reconnect(next_node))


def quorum_is_lost_before_the_negotiate(cluster, macs, _node, next_node):
    others = [cluster.pid(node) for node in (1, 2, 3) if node != next_node]
    for pid in others:
        os.kill(pid, signal.SIGSTOP)
    outage = threading.Timer(OUTAGE_SECONDS, lambda: [os.kill(pid, signal.SIGCONT) for pid in others])
    outage.start()
    try:
        for_each(macs, lambda mac: mac.reconnect(next_node))
    finally:
        outage.join()
    cluster.wait_all()


def main():
    faults = [node_is_killed] * 3 + [second_drain_during_the_reclaims, quorum_is_lost_before_the_negotiate]
    with DevCluster() as cluster:
        node = 1
        macs = [WorkingMac(cluster, version, node) for version in VERSIONS]
        for fault in faults:
            started = time.monotonic()
            next_node = node % 3 + 1
            for_each(macs, WorkingMac.begin_calls)
            fault(cluster, macs, node, next_node)
            for_each(macs, WorkingMac.finish_calls)
            colleague = Mac(cluster, 15).connect(next_node)
            for mac in macs:
                mac.check_opens(colleague)
            colleague.disconnect()
            print(f"  {fault.__name__}: the same opens and locks ({time.monotonic() - started:.1f} s)", flush=True)
            node = next_node


if __name__ == "__main__":
    main()
