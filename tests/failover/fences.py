"""What clients notice when their node is lost and not every way to cut it off works.

After a power cut of all hosts none is turned off for its earlier life.
Of two volumes one has a fence command that hangs: the other's clients go on at once, its own wait for it.
Where nothing can cut a node off, clients of a share that asks for a proof wait as long as the node stands
still, and go on with it. On a share that is fenced by time they go on elsewhere within 4 s, and a node
that thaws later ends itself.

The clients are those of drain.py: each writes without a stop through a persistent open with a lock.
"""
import argparse
import json
import os
import pathlib
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import types
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))

from devcluster import DevCluster, binary
from drain import GIVE_UP, Writer, holdfast
from holdclient import Client
from membership import Pair, until
from smbprotocol.exceptions import SMBConnectionClosed

# The longest pause without a proof, in seconds.
LIMIT = 4.0
# And with the end of the process as the proof.
PROVEN_LIMIT = 1.5
# How long a node stands still for which nobody has a proof.
STANDS_STILL = 5.0
# How long clients get to send a write to a frozen node.
SEND_TIME = 0.1


class PausableWriter(Writer):
    """A writer that waits between two writes while `may_write` is cleared."""

    def __init__(self, cluster, number, nodes):
        super().__init__(cluster, number, nodes)
        self.may_write, self.is_paused = threading.Event(), threading.Event()
        self.may_write.set()

    def write_once(self):
        if not self.may_write.is_set():
            self.is_paused.set()
            self.may_write.wait()
        super().write_once()


class TwoVolumes(Pair):
    """Three storage nodes. Of volume 2 a command cuts them off, which hangs until there is a way."""

    storage, arbiter = (1, 2, 3), 0

    def __enter__(self):
        (self.dir / "second").mkdir()
        command = self.dir / "cut-off"
        command.write_text(
            f"#!/bin/sh\necho \"$HOLDFAST_VOLUME $HOLDFAST_NODE\" >>{self.dir}/asked\n"
            f"until [ -e {self.dir}/way ]; do sleep 0.05; done\n"
        )
        command.chmod(0o755)
        super().__enter__()
        holdfast("share", "add", "second", "--path=", "--volume", "2", "--node-dir", self.node_dir(1))
        return self

    def text(self, node):
        return super().text(node) + (
            f'[[volume]]\nid = 2\npath = "{self.dir / "second"}"\n'
            f'[volume.fence]\ncommand = ["{self.dir / "cut-off"}"]\nuse = "command"\n'
        )

    def on(self, share):
        """The cluster as a client of that share sees it."""
        seen = {name: getattr(self, name) for name in ("user", "password", "port", "address", "count")}
        return types.SimpleNamespace(share=share, **seen)


class PowerCut(Pair):
    """Three storage nodes whose fence command would turn hosts off. They boot together, with a new boot id."""

    storage, arbiter = (1, 2, 3), 0
    boot_id = None

    def __enter__(self):
        command = self.dir / "turn-off"
        command.write_text(f'#!/bin/sh\necho "$HOLDFAST_NODE by $HOLDFAST_FENCED_BY" >>{self.dir}/turned-off\n')
        command.chmod(0o755)
        return super().__enter__()

    def text(self, node):
        return super().text(node) + f'[fence]\ncommand = ["{self.dir / "turn-off"}"]\nuse = "command"\n'

    def command(self, node):
        kernels = "/proc/sys/kernel/random/boot_id"
        booted = ["unshare", "--mount", "sh", "-c", f'mount --bind "$0" {kernels} && exec "$@"', str(self.boot_id)]
        return (booted if self.boot_id else []) + super().command(node)

    def cut_power(self):
        for process in self.running.values():
            process.kill()
            process.wait()
        self.boot_id = self.dir / "boot_id"
        self.boot_id.write_text(f"{uuid.uuid4()}\n")


def all_hosts_boot():
    """No host is turned off for what it did before a power cut of all."""
    if os.geteuid() != 0:
        print("power    not run: it takes root")
        return
    with PowerCut() as cluster:
        cluster.cut_power()
        begun = time.monotonic()
        for node in cluster.storage:
            cluster.serve(node)
        until("all nodes serve", lambda: all(cluster.listens(node) for node in cluster.storage))
        took = time.monotonic() - begun
        turned_off = cluster.dir / "turned-off"
        if turned_off.exists():
            raise AssertionError(f"hosts that had just booted were turned off: {turned_off.read_text()}")
    print(f"power    all hosts booted, none was turned off; all serve after {took:.1f} s", flush=True)


def volumes_apart(clients, loaded):
    """One volume's proof hangs: the other's clients do not notice."""
    with TwoVolumes() as cluster:
        first, second = cluster.on(cluster.share), cluster.on("second")
        victim, asked = 1, 2
        writers = begin(first, victim, clients)
        waiting = begin(second, victim, clients)
        cluster.running[victim].kill()
        cluster.running[victim].wait()
        # It waits for the proof of what it had before.
        cluster.serve(victim)
        time.sleep(STANDS_STILL / 2)
        counts = [writer.written for writer in waiting]
        shown = json.loads(holdfast("status", "--json", "--node-dir", cluster.node_dir(asked)))
        node = next(node for node in shown["nodes"] if node["id"] == victim)
        if node["unproven_volumes"] != [2] or "volume 2" not in node["detail"]:
            raise AssertionError(f"the status does not tell what is waited for: {node}")
        pauses = finish(first, writers, asked)
        if [writer.written for writer in waiting] != counts or cluster.listens(victim):
            raise AssertionError("volume 2 went on without its own proof")
        told = set((cluster.dir / "asked").read_text().splitlines())
        if told != {f"2 {victim}"}:
            # On a busy machine another node may miss its renewals, too.
            if not loaded or f"2 {victim}" not in told:
                raise AssertionError(f"the command of volume 2 was asked for {told}")
            print(f"volumes  the machine is busy: the command of volume 2 was asked for {told}", flush=True)
        (cluster.dir / "way").touch()
        until("clients go on", lambda: all(w.written > n + 5 for w, n in zip(waiting, counts)))
        late = finish(second, waiting, asked)
        until("the node serves again", lambda: cluster.listens(victim), 30)
    print(
        f"volumes  kill     {len(pauses):3} clients of the proven one paused {max(pauses) * 1000:.0f} ms "
        f"at most, {len(late)} of the other waited {min(late):.1f} s at least",
        flush=True,
    )
    return max(pauses) > PROVEN_LIMIT


def process_state(pid):
    """The state letter of a process or thread, as in proc(5); "X" if it is gone."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as stat:
            return stat.read().rsplit(")", 1)[1].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return "X"


def ended(pid):
    """True once no such process runs; one that nobody has waited for yet does not run."""
    return process_state(pid) in "ZX"


def connect_writer(cluster, number, nodes, loaded):
    """On a busy machine a node may lose its quorum for a moment, and turn clients away."""
    deadline = time.monotonic() + GIVE_UP
    while True:
        try:
            return PausableWriter(cluster, number, nodes)
        # smbprotocol raises ValueError for a refused connection.
        except (SMBConnectionClosed, ConnectionError, ValueError) as error:
            if not loaded or time.monotonic() > deadline:
                raise
            print(f"node {nodes[0]} does not serve, trying again: {error}", flush=True)
            time.sleep(1)


def begin(cluster, victim, clients, loaded=False):
    nodes = [victim] + [node for node in range(1, cluster.count + 1) if node != victim]
    writers = [connect_writer(cluster, number, nodes, loaded) for number in range(clients)]
    for writer in writers:
        writer.start()
    time.sleep(0.7)
    for writer in writers:
        writer.begin_measuring()
    return writers


def lose(cluster, writers, victim, how):
    """Kills the node, or stops it and has its clients give up on it. Its process."""
    pid = cluster.pid(victim)
    if how == "kill":
        os.kill(pid, signal.SIGKILL)
        return pid
    # Of who reconnects at this moment the connection is another soon, and none to the victim.
    connections = [writer.client.connection for writer in writers]
    os.kill(pid, signal.SIGSTOP)
    for connection in connections:
        connection.disconnect(close=False)
    return pid


def freeze_between_writes(pid, writers):
    """Stops a node, and has each client send it a write that it must never carry out.

    Timed fencing cannot stop a write that has passed the lease check, so none may be under way at the freeze.
    """
    for writer in writers:
        writer.may_write.clear()
    until("the clients pause", lambda: all(writer.is_paused.is_set() for writer in writers))
    os.kill(pid, signal.SIGSTOP)
    threads = pathlib.Path(f"/proc/{pid}/task")
    until("the node stands still", lambda: all(process_state(thread.name) in "TX" for thread in threads.iterdir()))
    for writer in writers:
        writer.may_write.set()
    time.sleep(SEND_TIME)


def finish(cluster, writers, asked):
    for writer in writers:
        writer.going = False
    for writer in writers:
        writer.join(30)
        if writer.error or writer.is_alive():
            raise AssertionError(f"a client saw an error: {writer.error!r}")
    other = Client(cluster.user, cluster.password, cluster.share, cluster.port)
    other.connect(cluster.address(asked))
    for writer in writers:
        writer.check(other)
        writer.handle.close()
        writer.client.drop()
    other.drop()
    return [writer.pause for writer in writers]


def without_a_proof(cluster, clients, way_to_fence):
    """The default: what a silent node has open stays its own."""
    victim = cluster.leader() % cluster.count + 1
    writers = begin(cluster, victim, clients)
    pid = lose(cluster, writers, victim, "stop")
    time.sleep(STANDS_STILL)
    os.kill(pid, signal.SIGCONT)
    # One that thaws with a write on its way may end itself. Then it takes the command after all.
    time.sleep(2)
    way_to_fence.touch()
    counts = [writer.written for writer in writers]
    until("clients go on", lambda: all(w.written > n + 5 for w, n in zip(writers, counts)), 30)
    pauses = finish(cluster, writers, victim % cluster.count + 1)
    if min(pauses) < STANDS_STILL - 0.5:
        raise AssertionError(f"a client went on without a proof: {pauses}")
    cluster.wait_all()
    way_to_fence.unlink()
    print(f"proof    stop     {len(pauses):3} clients waited for the node: {min(pauses):.1f} s at least")


def by_time(cluster, clients, how, victim, loaded):
    writers = begin(cluster, victim, clients, loaded)
    if how == "stop":
        freeze_between_writes(cluster.pid(victim), writers)
    pid = lose(cluster, writers, victim, how)
    counts = [writer.written for writer in writers]
    until("clients go on", lambda: all(w.written > n + 5 for w, n in zip(writers, counts)))
    if how == "stop":
        os.kill(pid, signal.SIGCONT)
        until("the node that was given up ends itself", lambda: ended(pid))
    pauses = finish(cluster, writers, victim % cluster.count + 1)
    cluster.wait_all()
    return pauses


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="of each kind")
    parser.add_argument("--clients", type=int, default=3)
    parser.add_argument("--loaded", action="store_true", help="the machine is busy: do not judge")
    arguments = parser.parse_args()
    all_hosts_boot()
    slow = volumes_apart(arguments.clients, arguments.loaded)
    scratch = tempfile.TemporaryDirectory(prefix="holdfast-timed-")
    way_to_fence = pathlib.Path(scratch.name) / "there-is-a-way"
    fence = ["--fence-command", "/bin/ls", way_to_fence]
    with scratch, DevCluster(extra=fence) as cluster:
        without_a_proof(cluster, arguments.clients, way_to_fence)
        where = ("--node-dir", cluster.node_dir(1))
        no_opens = re.compile(r"^opens +0$", re.MULTILINE)
        until("the share is not in use", lambda: no_opens.search(cluster.status(1)))
        holdfast("share", "remove", cluster.share, *where)
        holdfast("share", "add", cluster.share, "--path=", "--fencing", "timed", *where)
        mixed = subprocess.run(
            [binary(), "share", "add", "other", *where], check=False, capture_output=True, text=True, timeout=30
        )
        if mixed.returncode == 0 or "--fencing" not in mixed.stderr:
            raise AssertionError(f"two ways of fencing on one volume: {mixed}")
        for text in (holdfast("share", "list", *where), cluster.status(1)):
            if "fenced by time alone" not in text:
                raise AssertionError(f"it does not say what it risks: {text}")
        for how in ("kill", "stop"):
            for whom in ("follower", "leader"):
                pauses = []
                for _ in range(arguments.rounds):
                    cluster.wait_all()
                    leader = cluster.leader()
                    victim = leader if whom == "leader" else leader % cluster.count + 1
                    pauses += by_time(cluster, arguments.clients, how, victim, arguments.loaded)
                worst = max(pauses)
                slow |= worst > LIMIT
                print(
                    f"timed    {how:8} {whom:9} {len(pauses):3} clients, no error; pause median "
                    f"{statistics.median(pauses) * 1000:.0f} ms, longest {worst * 1000:.0f} ms",
                    flush=True,
                )
    if slow and not arguments.loaded:
        print(f"a pause was longer than it may be: {PROVEN_LIMIT} s with a proof, {LIMIT} s without")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
