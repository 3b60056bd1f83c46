"""Failovers while an older and a newer program form one cluster, and the way back before all nodes are updated."""

import os
import signal
import subprocess

from devcluster import DevCluster
from membership import Load, Members, until
from runner import check, new_client

NODES = (1, 2, 3)
# So few entries that each program starts from a snapshot that the other has saved.
SNAPSHOT_ENTRIES = 20


class MixedCluster(Members):
    """A cluster of the older program, whose nodes are restarted with either program."""

    def __init__(self, cluster: DevCluster, old: str) -> None:
        super().__init__(cluster)
        self.programs = dict.fromkeys(NODES, old)

    def end(self, node: int, how: signal.Signals) -> None:
        if process := self.running.pop(node, None):
            process.send_signal(how)
            process.wait(60)
            return
        pid = self.cluster.pid(node)
        os.kill(pid, how)
        until(f"node {node} ends", lambda: not os.path.exists(f"/proc/{pid}"))

    def start(self, node: int, program: str) -> None:
        command = [program, "serve", "--config", str(self.settings(node)), "--parent", str(os.getpid())]
        command += ["--snapshot-every", str(SNAPSHOT_ENTRIES)]
        with (self.cluster.dir / f"serve{node}.log").open("ab") as log:
            self.running[node] = subprocess.Popen(command, stdout=log, stderr=log)
        self.programs[node] = program
        self.serves(node)

    def replace(self, node: int, program: str, load: Load, how: signal.Signals) -> None:
        """Ends a node, and starts it with `program` once the others have gone on without it."""
        load.begin()
        self.end(node, how)
        before = [writer.written for writer in load.writers]

        def all_write() -> bool:
            return all(
                writer.written > count or writer.error for writer, count in zip(load.writers, before, strict=True)
            )

        until("the clients write again", all_write)
        load.check()
        self.log_entries(node)
        self.start(node, program)

    def log_entries(self, absent: int) -> None:
        """Logs enough entries for a snapshot, which `absent` has to catch up with."""
        client = new_client(self.cluster, absent % len(NODES) + 1)
        for _ in range(SNAPSHOT_ENTRIES):
            client.open("entries.dat", lease=0).close()
        client.drop()

    def fail_over(self, load: Load, kept: str, others: str) -> None:
        """Kills a leader that runs `kept` while both followers run `others`, and starts it again."""
        leader = self.cluster.leader()
        if self.programs[leader] != kept:
            # Only on a host that is so busy that the cluster elects by itself.
            self.replace(leader, kept, load, signal.SIGTERM)
        for node in NODES:
            if node != leader:
                self.replace(node, others, load, signal.SIGTERM)
        self.replace(leader, kept, load, signal.SIGKILL)


def fail_over_between(cluster: DevCluster, old: str, new: str, version: int, clients: int) -> None:
    """Each program succeeds a leader of the other, and starts from the log and snapshot that the other has stored."""
    mixed = MixedCluster(cluster, old)
    try:
        load = Load(cluster, clients, [[1, 2, 3], [2, 3, 1], [3, 1, 2]], opener=None)
        mixed.fail_over(load, kept=old, others=new)
        print(f"an older leader was killed; {load.told()}", flush=True)
        mixed.fail_over(load, kept=new, others=old)
        print(f"two nodes run the older program, and the newer leader was killed; {load.told()}", flush=True)
        updated = next(node for node in NODES if mixed.programs[node] == new)
        active = mixed.status(updated)["active_state_machine_version"]
        check(active == version, f"state machine {active} is active while versions are mixed")
        print(f"{load.end(asked=updated)} blocks written while versions were mixed, none lost")
    finally:
        mixed.stop()
