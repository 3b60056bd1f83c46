"""What clients of a continuously available share notice while nodes are added, removed and replaced:
nothing, but that those of a node that goes move to another one.

Clients write without a stop through persistent opens with locks, and others open and close files,
which takes a commit of the nodes each time. Meanwhile a fourth node joins; the leader is drained and
removed, and turned away when it comes back; a node that was killed and lost its folder is replaced.
Then, in a cluster of two storage nodes and an arbiter, each storage node is killed in turn.
"""
import argparse
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import types

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))

from certificates import Opener
from devcluster import DevCluster, binary, free_port
from drain import GIVE_UP, Writer, holdfast
from holdclient import Client, status_of
from smbprotocol.exceptions import SMBConnectionClosed


def end_all(processes):
    """Ends processes in order, and whoever does not end in time all the same."""
    for process in processes:
        process.terminate()
    for process in processes:
        try:
            process.wait(10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


class Mover(Writer):
    """A writer that counts how often it had to go elsewhere."""

    moves = 0

    def elsewhere(self):
        self.moves += 1
        super().elsewhere()


class Reopener(Opener):
    """Opens and closes files; when its connection goes, it goes on with another one."""

    how = types.MappingProxyType({})

    def run(self):
        try:
            while self.going:
                begun = time.monotonic()
                while not self.opens() and self.going:
                    self.again(begun + GIVE_UP)
                self.slowest = max(self.slowest, time.monotonic() - begun)
                self.opened += 1
        except BaseException as error:  # noqa: BLE001 - told by whoever joins
            self.error = error

    def opens(self):
        try:
            name = f"opened{self.node}-{self.opened % 50}.dat"
            self.client.open(name, lease=0, **self.how).close()
            return True
        except Exception as error:
            # Errors without a status are those of the connection, whatever they are called.
            if status_of(error) is not None and not isinstance(error, SMBConnectionClosed):
                raise
            return False

    def again(self, deadline):
        while True:
            try:
                return self.client.connect(self.cluster.address(self.node))
            except Exception:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)


class Members:
    """The nodes of a dev cluster, and those that join it from outside."""

    def __init__(self, cluster):
        self.cluster = cluster
        text = (cluster.dir / "cluster" / "dev.toml").read_text()
        self.port = int(re.search(r"^peer_port = (\d+)", text, re.MULTILINE)[1])
        self.running = {}

    def peer(self, node):
        return f"{self.cluster.address(node)}:{self.port}"

    def settings(self, node):
        return self.cluster.node_dir(node) / "node.toml"

    def status(self, node):
        return json.loads(holdfast("status", "--json", "--node-dir", self.cluster.node_dir(node)))

    def roles(self, asked):
        return {each["id"]: each["role"] for each in self.status(asked)["nodes"]}

    def standing(self, asked, node):
        return {each["id"]: each["standing"] for each in self.status(asked)["nodes"]}[node]

    def prepare(self, node, asked):
        """The settings and the folder of a new node."""
        file = self.cluster.dir / f"node{node}.toml"
        file.write_text(
            f'[node]\nid = {node}\nfolder = "{self.cluster.node_dir(node)}"\n'
            f'[smb]\nlisten = ["{self.cluster.address(node)}:{self.cluster.port}"]\n'
            f'[cluster]\nlisten = "{self.peer(node)}"\n'
            f'[[cluster.peer]]\nid = {node}\naddress = "{self.peer(node)}"\n'
            f'[[volume]]\nid = 1\npath = "{self.cluster.dir / "cluster" / "volume"}"\n'
        )
        cluster_id = self.status(asked)["cluster_id"]
        holdfast("cluster", "init", "--join", "--config", file, "--cluster-id", cluster_id)
        return file

    def serve(self, node, file):
        command = [str(binary()), "serve", "--config", str(file), "--parent", str(os.getpid())]
        with (self.cluster.dir / f"serve{node}.log").open("ab") as log:
            self.running[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def waits(self, node):
        """Until a new node waits to be added."""
        until(f"node {node} waits", lambda: self.hears(node))
        if f"Run `holdfast node add {node}`" not in self.cluster.status(node):
            raise AssertionError(self.cluster.status(node))

    def hears(self, node):
        try:
            socket.create_connection((self.cluster.address(node), self.port), 0.3).close()
            return True
        except OSError:
            return False

    def serves(self, node):
        until(f"node {node} serves", lambda: self.cluster.listens(node))

    def stop(self):
        end_all(self.running.values())


class Pair:
    """Two storage nodes and an arbiter, each a `holdfast serve` of its own."""

    user, password, share, count, storage, arbiter = "test", "pass", "demo", 3, (1, 2), 3

    def __init__(self):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-pair-"))
        self.port, self.peer_port = free_port(), free_port()
        self.running = {}

    def __enter__(self):
        (self.dir / "volume").mkdir()
        cluster_id = []
        for node in (1, 2, 3):
            self.settings(node).write_text(self.text(node))
            said = holdfast("cluster", "init", "--config", self.settings(node), *cluster_id)
            cluster_id = ["--cluster-id", re.search(r"of cluster (\S+):", said)[1]]
        for node in (1, 2, 3):
            self.serve(node)
        for node in self.storage:
            self.wait_until_serves(node)
        whom = ("--node-dir", self.node_dir(1))
        holdfast("share", "add", self.share, "--path=", *whom)
        holdfast("user", "add", self.user, *whom, said=self.password + "\n")
        return self

    def __exit__(self, kind, _error, _trace):
        end_all(self.running.values())
        if kind is not None:
            print(f"kept for a look: {self.dir}")
        else:
            shutil.rmtree(self.dir, ignore_errors=True)

    def text(self, node):
        text = f'[node]\nid = {node}\nfolder = "{self.node_dir(node)}"\n'
        if node in self.storage:
            text += f'[smb]\nlisten = ["{self.address(node)}:{self.port}"]\n'
            text += f'[[volume]]\nid = 1\npath = "{self.dir / "volume"}"\n'
        text += f'[cluster]\nlisten = "{self.address(node)}:{self.peer_port}"\n'
        for peer in (1, 2, 3):
            text += f'[[cluster.peer]]\nid = {peer}\naddress = "{self.address(peer)}:{self.peer_port}"\n'
            text += 'role = "arbiter"\n' if peer == self.arbiter else ""
        return text

    def settings(self, node):
        return self.dir / f"node{node}.toml"

    def node_dir(self, node):
        return self.dir / f"node{node}"

    address = DevCluster.address
    listens = DevCluster.listens
    status = DevCluster.status
    leader = DevCluster.leader

    def serve(self, node):
        with (self.dir / f"log{node}").open("ab") as log:
            self.running[node] = subprocess.Popen(self.command(node), stdout=log, stderr=log)

    def wait_until_serves(self, node):
        until(f"node {node} serves", lambda: self.listens(node))

    def wait_until_follows(self, node, leader):
        until("it follows", lambda: f"leader    node {leader}" in self.status(node))

    def command(self, node):
        return [str(binary()), "serve", "--config", str(self.settings(node)), "--parent", str(os.getpid())]


def arbiter(clients):
    """Each storage node is killed, leading or not: the other one and the arbiter go on."""
    with Pair() as pair:
        shown = json.loads(holdfast("status", "--json", "--node-dir", pair.node_dir(1)))
        roles = {each["id"]: each["role"] for each in shown["nodes"]}
        if roles != {1: "votes", 2: "votes", 3: "arbiter"}:
            raise AssertionError(roles)
        if "an arbiter: it votes, and accepts no clients" not in pair.status(3) or pair.listens(3):
            raise AssertionError("the arbiter does not say what it is, or serves")
        refused("allow_faults = true", "chaos", "--node-dir", pair.node_dir(1), "--", "true")
        load = Load(pair, clients, [[1, 2], [2, 1]], opener=None)
        for victim in (1, 2):
            other = 3 - victim
            until("a storage node leads", lambda: pair.leader() in pair.storage)
            leads = pair.leader() == victim
            load.begin()
            pair.running[victim].kill()
            pair.running[victim].wait()
            time.sleep(3)
            how = "the leader" if leads else "a follower"
            print(f"arbiter  node {victim} killed, {how}; {load.told()}", flush=True)
            pair.serve(victim)
            pair.wait_until_serves(victim)
            pair.wait_until_follows(victim, other)
        written = load.end(asked=1)
        print(f"{written} blocks written through two storage nodes and an arbiter, none lost")


def until(what, holds, timeout=30):
    deadline = time.monotonic() + timeout
    while not holds():
        if time.monotonic() > deadline:
            raise AssertionError(f"not in time: {what}")
        time.sleep(0.05)


def refused(what, *arguments):
    """The command fails and says what is wrong."""
    done = subprocess.run(
        [str(part) for part in (binary(), *arguments)], check=False, capture_output=True, text=True, timeout=60
    )
    if done.returncode != 1 or what not in done.stderr:
        raise AssertionError(f"{arguments}: {done.returncode} {done.stdout}{done.stderr}")


def wrong_use(members, asked):
    whom = ("--node-dir", members.cluster.node_dir(asked))
    nowhere = members.peer(9)
    refused("no node 9 waits to be added", "node", "add", 9, "--address", nowhere, "--wait", 2, *whom)
    refused("a member already", "node", "add", 2, "--address", nowhere, *whom)
    refused("the address of node 2", "node", "add", 9, "--address", members.peer(2), *whom)
    refused("the members are 1, 2, 3", "node", "remove", 7, *whom)
    refused("the members are 1, 2, 3", "node", "replace", 7, 9, "--address", nowhere, *whom)


class Load:
    """Clients at the nodes, of which none may see an error."""

    def __init__(self, cluster, count, nodes, opener):
        self.cluster = cluster
        self.writers = [Mover(cluster, number, nodes[number % len(nodes)]) for number in range(count)]
        self.openers = [Reopener(cluster, opener)] if opener else []
        for thread in (*self.writers, *self.openers):
            thread.start()
        time.sleep(0.5)

    def may_use(self, nodes):
        """Where writers look when their node goes."""
        for writer in self.writers:
            first = writer.nodes[0]
            writer.nodes[:] = [first] + [node for node in nodes if node != first]

    def begin(self):
        for writer in self.writers:
            writer.begin_measuring()
            writer.moves = 0
        self.opened = [opener.opened for opener in self.openers]
        for opener in self.openers:
            opener.slowest = 0.0

    def check(self):
        for thread in (*self.writers, *self.openers):
            if thread.error or not thread.is_alive():
                raise AssertionError(f"{thread} saw an error: {thread.error}")
        for opener, before in zip(self.openers, self.opened):
            if opener.opened == before:
                raise AssertionError("nothing was opened meanwhile")

    def told(self):
        self.check()
        pause = max(writer.pause for writer in self.writers)
        moves = sum(writer.moves for writer in self.writers)
        told = f"longest pause {pause * 1000:.0f} ms, {moves} reconnects"
        for opener in self.openers:
            told += f", slowest open {opener.slowest * 1000:.0f} ms"
        return told

    def end(self, asked):
        for thread in (*self.writers, *self.openers):
            thread.going = False
        for thread in (*self.writers, *self.openers):
            thread.join(30)
            if thread.error or thread.is_alive():
                raise AssertionError(f"a client saw an error: {thread.error!r}")
        other = Client(self.cluster.user, self.cluster.password, self.cluster.share, self.cluster.port)
        other.connect(self.cluster.address(asked))
        for writer in self.writers:
            writer.check(other)
            writer.handle.close()
            writer.client.drop()
        other.drop()
        return sum(writer.written for writer in self.writers)


def add(members, load, judge):
    cluster = members.cluster
    file = members.prepare(4, asked=1)
    members.serve(4, file)
    members.waits(4)
    load.begin()
    said = holdfast("node", "add", 4, "--address", members.peer(4), "--node-dir", cluster.node_dir(1))
    members.serves(4)
    print(f"add      {said.splitlines()[-1]}; {load.told()}", flush=True)
    # On a busy machine a node may miss its renewals, whoever is added.
    if judge and any(writer.moves for writer in load.writers):
        raise AssertionError("a client lost its connection although no node went")
    if members.roles(4) != {1: "votes", 2: "votes", 3: "votes", 4: "votes"}:
        raise AssertionError(members.roles(4))
    elsewhere = ("--address", members.peer(9), "--node-dir", cluster.node_dir(1))
    refused("a member already", "node", "add", 4, *elsewhere)


def remove(members, load):
    """The leader goes, unless that is the node through which files are opened."""
    cluster = members.cluster
    leader = cluster.leader()
    victim = 2 if leader in (1, 4) else leader
    asked = ("--node-dir", cluster.node_dir(1))
    load.may_use([node for node in (1, 2, 3, 4) if node != victim])
    refused("first run `holdfast node drain", "node", "remove", victim, *asked)
    load.begin()
    holdfast("node", "drain", victim, *asked)
    said = holdfast("node", "remove", victim, *asked)
    time.sleep(0.5)
    what = "leader" if victim == leader else "follower"
    print(f"remove   {said.splitlines()[-1]} ({what}); {load.told()}", flush=True)
    if victim in members.roles(1):
        raise AssertionError(members.roles(1))
    refused("was removed from the cluster", "serve", "--config", members.settings(victim))
    refused("was removed", "node", "add", victim, "--address", members.peer(victim), *asked)
    return victim


def replace(members, load, removed):
    """A node is killed, and its folder is lost with its host."""
    cluster = members.cluster
    victim = ({2, 3} - {removed}).pop()
    asked = ("--node-dir", cluster.node_dir(1))
    load.may_use([node for node in (1, 3, 4, 2) if node not in (victim, removed)])
    load.begin()
    os.kill(cluster.pid(victim), signal.SIGKILL)
    until(f"node {victim} is proved to have ended", lambda: members.standing(1, victim) == "fenced")
    shutil.rmtree(cluster.node_dir(victim))
    members.serve(5, members.prepare(5, asked=1))
    members.waits(5)
    said = holdfast("node", "replace", victim, 5, "--address", members.peer(5), *asked)
    members.serves(5)
    time.sleep(0.5)
    print(f"replace  {said.splitlines()[-1]}; {load.told()}", flush=True)
    if members.roles(5) != {1: "votes", 4: "votes", 5: "votes"}:
        raise AssertionError(members.roles(5))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=3)
    parser.add_argument("--limit", type=float, default=2.0, help="the longest pause, in seconds")
    parser.add_argument("--loaded", action="store_true", help="the machine is busy: do not judge")
    arguments = parser.parse_args()
    with DevCluster(extra=["--no-respawn"]) as cluster:
        members = Members(cluster)
        try:
            wrong_use(members, asked=1)
            load = Load(cluster, arguments.clients, [[1, 2, 3], [2, 3, 1], [3, 1, 2]], opener=1)
            add(members, load, judge=not arguments.loaded)
            replace(members, load, remove(members, load))
            pause = max(writer.pause for writer in load.writers)
            written = load.end(asked=5)
            print(f"{written} blocks written, none lost")
            if pause > arguments.limit and not arguments.loaded:
                print(f"a pause was longer than {arguments.limit} s")
                return 1
        finally:
            members.stop()
    arbiter(arguments.clients)
    return 0


if __name__ == "__main__":
    sys.exit(main())
