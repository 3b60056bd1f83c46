"""Three nodes on this machine, each a `holdfast serve` of its own, for tests that break one part and ask the others."""

import collections
import contextlib
import http.client
import json
import os
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

NODES = (1, 2, 3)
CLUSTER_ID = "5b0c9a52-7d1e-4c36-9f08-3e6a41d2b7c4"
METRICS_TOKEN = "0123456789abcdef"
# Covers the start of a debug build on a busy machine.
PATIENCE_SECONDS = 120
ONLY_SLOW_LOGS = re.compile(r"WARNING: ((node \d: )?log: [^;]*(; |\n))+")


def until(what: str, condition: Callable, seconds: float = PATIENCE_SECONDS):
    """The first result of `condition` that is true."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.25)
    return result


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("", 0))).getsockname()[1] for _ in range(count)]


class ThreeNodes:
    """With `isolated`, which takes root, all processes have their own network and mounts.

    The process of node N then has the group `group(N)`, by which a firewall can tell its connections from others.
    """

    def __init__(self, program: Path, directory: Path, isolated: bool):
        self.program = program
        self.directory = directory
        self.volume = directory / "volume"
        self.volume.mkdir()
        self.smb_port, self.peer_port, self.metrics_port = free_ports(3)
        self.processes: dict[int, subprocess.Popen] = {}
        self.starts = collections.Counter()
        self.namespaces = None
        self.prefix = []
        if isolated:
            command = ["unshare", "--net", "--mount", "sh", "-c", "ip link set lo up && echo && exec cat"]
            self.namespaces = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            assert self.namespaces.stdout.readline(), "cannot create the namespaces"
            self.prefix = ["nsenter", f"--target={self.namespaces.pid}", "--net", "--mount"]

    @staticmethod
    def group(node: int) -> int:
        return 4200 + node

    def config(self, node: int) -> Path:
        return self.directory / f"node{node}.toml"

    def script(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return path

    def create(self, arbiter: int | None = None, settings: str = "") -> None:
        """Starts the cluster. `settings` follow the keys of `[[volume]]` on every server."""
        for node in NODES:
            text = f'[node]\nid = {node}\nfolder = "{self.directory}/node{node}"\n'
            text += f'[metrics]\nlisten = "127.0.0.{node}:{self.metrics_port}"\ntoken = "{METRICS_TOKEN}"\n'
            if node != arbiter:
                text += f'[smb]\nlisten = ["127.0.0.{node}:{self.smb_port}"]\n'
                text += f'[[volume]]\nid = 1\npath = "{self.volume}"\n{settings}\n'
            text += f'[cluster]\nlisten = "127.0.0.{node}:{self.peer_port}"\n'
            for peer in NODES:
                text += f'[[cluster.peer]]\nid = {peer}\naddress = "127.0.0.{peer}:{self.peer_port}"\n'
                text += 'role = "arbiter"\n' if peer == arbiter else ""
            self.config(node).write_text(text)
            self.config(node).chmod(0o600)
            self.administer(node, "cluster", "init", "--cluster-id", CLUSTER_ID)
        for node in NODES:
            self.start(node)
        self.await_verdict(NODES, "OK")

    def start(self, node: int) -> None:
        group = ["setpriv", f"--regid={self.group(node)}", "--clear-groups"] if self.namespaces else []
        with (self.directory / f"node{node}.log").open("a") as log:
            command = [*self.prefix, *group, self.program, "serve", "--config", self.config(node)]
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)
        self.starts[node] += 1

    def restart_ended_nodes(self) -> None:
        for node, process in list(self.processes.items()):
            if process.poll() is not None:
                self.start(node)

    def kill(self, node: int) -> None:
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def shell(self, line: str) -> None:
        subprocess.run([*self.prefix, "sh", "-ec", line], check=True, timeout=PATIENCE_SECONDS)

    def drop_packets(self, condition: str) -> None:
        """`condition` is in the language of nft."""
        chain = "add chain ip test out { type filter hook output priority 0; }"
        self.shell(f"nft 'add table ip test; {chain}; add rule ip test out {condition} drop'")

    def spawn(self, node: int, *arguments) -> subprocess.Popen:
        """Starts a command whose output and errors can be read while it runs."""
        command = [*self.prefix, self.program, *map(str, arguments), "--config", self.config(node)]
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )

    def run(self, node: int, *arguments) -> subprocess.CompletedProcess:
        return subprocess.run(
            [*self.prefix, self.program, *map(str, arguments)],
            env=os.environ | {"HOLDFAST_CONFIG": str(self.config(node))},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=3 * PATIENCE_SECONDS,
        )

    def administer(self, node: int, *arguments) -> subprocess.CompletedProcess:
        done = self.run(node, *arguments)
        assert done.returncode == 0, done
        return done

    def status(self, node: int) -> dict:
        return json.loads(self.administer(node, "status", "--json").stdout)

    def metrics(self, node: int) -> dict[str, float]:
        connection = http.client.HTTPConnection(f"127.0.0.{node}", self.metrics_port, timeout=30)
        connection.request("GET", "/metrics", headers={"Authorization": f"Bearer {METRICS_TOKEN}"})
        lines = connection.getresponse().read().decode().splitlines()
        connection.close()
        samples = (line.rpartition(" ") for line in lines if not line.startswith("#"))
        return {name: float(value) for name, _, value in samples}

    def await_verdict(self, nodes, label: str, finding: str = "", seconds: float = PATIENCE_SECONDS) -> None:
        """Waits until `status --check` has this verdict, and its exit status, on each of the nodes.

        An overloaded machine gets nodes fenced, which are then restarted, and makes them warn of slow logs.
        """
        exit_status = ("OK", "WARNING", "CRITICAL").index(label)
        deadline = time.monotonic() + seconds
        for node in nodes:
            while True:
                done = self.run(node, "status", "--check")
                if done.returncode == exit_status and done.stdout.startswith(label) and finding in done.stdout:
                    break
                if label == "OK" and ONLY_SLOW_LOGS.fullmatch(done.stdout):
                    break
                assert time.monotonic() < deadline, f"node {node} does not say {label} {finding}, but {done.stdout}"
                self.restart_ended_nodes()
                time.sleep(0.25)


@contextlib.contextmanager
def three_nodes(program: Path, directory: Path, isolated: bool = False) -> Iterator[ThreeNodes]:
    cluster = ThreeNodes(program, directory, isolated)
    try:
        yield cluster
    finally:
        for node in list(cluster.processes):
            cluster.kill(node)
        if cluster.namespaces:
            cluster.namespaces.communicate()
