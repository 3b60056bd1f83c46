"""Nodes on this machine, each a `holdfast serve` of its own. Tests get them from the fixtures in conftest.py."""

import collections
import contextlib
import http.client
import json
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from holdclient import Client

from .hosts import Loopback
from .processes import spawn
from .share_clients import CAPABILITIES, PASSWORD, SHARE, USER
from .waiting import PATIENCE_SECONDS, until

NODES = (1, 2, 3)
METRICS_TOKEN = "0123456789abcdef"
ONLY_SLOW_LOGS = re.compile(r"WARNING: ((node \d: )?log: [^;]*(; |\n))+")


class Cluster:
    """No node exists until `initialize` or `create`. Whatever the cluster starts ends with `exits`."""

    def __init__(
        self, program: Path, directory: Path, nodes: tuple[int, ...], hosts: Loopback, exits: contextlib.ExitStack
    ) -> None:
        self.directory = directory
        self.nodes = nodes
        self.hosts = hosts
        self.exits = exits
        # The program of each host, for its commands and for the next start of its node.
        self.programs = dict.fromkeys(nodes, program)
        self.volume = directory / "volume"
        self.volume.mkdir()
        self.authority = directory / "authority"
        self.id: str | None = None
        self.processes: dict[int, subprocess.Popen] = {}
        self.starts = collections.Counter()

    def config(self, node: int) -> Path:
        return self.directory / f"node{node}.toml"

    def data_directory(self, node: int) -> Path:
        return self.directory / f"node{node}"

    def log(self, node: int, service: str = "node") -> Path:
        return self.directory / f"{service}{node}.log"

    def script(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return path

    def configure(
        self, arbiter: int | None = None, settings: str = "", certificates: bool = False, metrics: bool = False
    ) -> None:
        """Writes the configuration files. `settings` follow the keys of `[[volume]]` on every server."""
        hosts = self.hosts
        for node in self.nodes:
            text = f'[node]\nid = {node}\nfolder = "{self.data_directory(node)}"\n'
            if metrics:
                text += f'[metrics]\nlisten = "{hosts.address(node)}:{hosts.metrics_port}"\ntoken = "{METRICS_TOKEN}"\n'
            if node != arbiter:
                text += f'{hosts.server_settings(node)}[[volume]]\nid = 1\npath = "{self.volume}"\n{settings}\n'
            text += f'[cluster]\nlisten = "{hosts.address(node)}:{hosts.peer_port}"\n'
            if certificates:
                text += f'certificates = "{self.directory}/certificates{node}"\n'
            for peer in self.nodes:
                text += f'[[cluster.peer]]\nid = {peer}\naddress = "{hosts.address(peer)}:{hosts.peer_port}"\n'
                text += 'role = "arbiter"\n' if peer == arbiter else ""
            self.config(node).write_text(text)
            self.config(node).chmod(0o600)

    def initialize(self, certificates: bool = False, **configuration) -> None:
        """Creates the data directories, and starts no node. Takes the arguments of `configure`."""
        self.configure(certificates=certificates, **configuration)
        identity = ("--authority", self.authority) if certificates else ()
        for node in self.nodes:
            created = self.administer(node, "cluster", "init", *identity)
            self.id = re.search(r"of cluster (\S+):", created.stdout)[1]
            identity = identity or ("--cluster-id", self.id)

    def create(self, **configuration) -> None:
        """Starts a new cluster, and waits until it is OK. Takes the arguments of `configure`."""
        self.initialize(**configuration)
        for node in self.nodes:
            self.start(node)
        self.await_verdict(self.nodes, "OK")

    def add_share(self, *options: str, name: str = SHARE) -> None:
        """Without `--path`, the share is the whole volume. Also adds the user of all clients."""
        node = self.nodes[0]
        options = options if "--path" in options else ("--path=", *options)
        self.administer(node, "user", "add", USER, input=f"{PASSWORD}\n")
        until("the share is added", lambda: self.run(node, "share", "add", name, *options).returncode == 0)

    def start_service(self, node: int, service: str, *arguments, wrapper: tuple[str, ...] = ()) -> subprocess.Popen:
        """Starts a command that runs until it is stopped. Its output goes to `log(node, service)`."""
        prefix = [*self.hosts.service_prefix(node), "setpriv", "--pdeathsig", "KILL", *wrapper]
        command = [*prefix, self.programs[node], *arguments, "--config", self.config(node)]
        with self.log(node, service).open("a") as log:
            return spawn(self.exits, command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def start(self, node: int, wrapper: tuple[str, ...] = ()) -> None:
        self.processes[node] = self.start_service(node, "node", "serve", wrapper=wrapper)
        self.starts[node] += 1

    def restart_ended_nodes(self) -> None:
        """Leaves out the nodes that `stop` or `kill` has ended."""
        for node, process in list(self.processes.items()):
            if process.poll() is not None:
                self.start(node)

    def stop(self, node: int, how: signal.Signals = signal.SIGTERM) -> int:
        """Returns the exit status."""
        process = self.processes.pop(node)
        process.send_signal(how)
        return process.wait(PATIENCE_SECONDS)

    def kill(self, node: int) -> None:
        self.stop(node, signal.SIGKILL)

    def command_line(self, node: int, *arguments) -> list[str]:
        words = [*self.hosts.command_prefix(node), self.programs[node], *arguments, "--config", self.config(node)]
        return [str(word) for word in words]

    def spawn(self, node: int, *arguments) -> subprocess.Popen:
        """Starts a command whose output and errors can be read while it runs."""
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return spawn(self.exits, self.command_line(node, *arguments), text=True, **streams)

    def run(self, node: int, *arguments, **options) -> subprocess.CompletedProcess:
        """Runs a command that may fail. `options` are those of `subprocess.run`."""
        defaults = {"input": "", "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "timeout": 3 * PATIENCE_SECONDS}
        return subprocess.run(self.command_line(node, *arguments), text=True, **defaults | options)

    def administer(self, node: int, *arguments, **options) -> subprocess.CompletedProcess:
        done = self.run(node, *arguments, **options)
        assert done.returncode == 0, done
        return done

    def status(self, node: int) -> dict:
        return json.loads(self.administer(node, "status", "--json").stdout)

    def metrics(self, node: int) -> dict[str, float]:
        """For a cluster that was configured with `metrics`."""
        connection = http.client.HTTPConnection(self.hosts.address(node), self.hosts.metrics_port, timeout=30)
        connection.request("GET", "/metrics", headers={"Authorization": f"Bearer {METRICS_TOKEN}"})
        lines = connection.getresponse().read().decode().splitlines()
        connection.close()
        samples = (line.rpartition(" ") for line in lines if not line.startswith("#"))
        return {name: float(value) for name, _, value in samples}

    def listens(self, node: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((self.hosts.address(node), self.hosts.smb_port)) == 0

    def await_listening(self, *nodes: int) -> None:
        until(f"nodes {nodes} accept clients", lambda: all(map(self.listens, nodes)))

    def await_verdict(
        self, nodes: Iterable[int], label: str, finding: str = "", seconds: float = PATIENCE_SECONDS
    ) -> None:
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

    def client(self, node: int, capabilities: int = CAPABILITIES, share: str = SHARE, **identity) -> Client:
        client = Client(USER, PASSWORD, share, self.hosts.smb_port, capabilities=capabilities, **identity)
        self.exits.callback(client.drop)
        return client.connect(self.hosts.address(node), timeout=PATIENCE_SECONDS)

    def smbclient(self, node: int, commands: str) -> list[str]:
        service = f"//{self.hosts.address(node)}/{SHARE}"
        return ["smbclient", service, "-p", str(self.hosts.smb_port), "-U", f"{USER}%{PASSWORD}", "-c", commands]


@contextlib.contextmanager
def open_cluster(
    program: Path, logs: Path, nodes: tuple[int, ...] = NODES, hosts: type[Loopback] = Loopback
) -> Iterator[Cluster]:
    """In the end, only the logs remain, in the directory `logs`."""
    with contextlib.ExitStack() as exits:
        # Unlike pytest's directories, this one is short enough for an admin socket, and other users can enter it.
        directory = Path(exits.enter_context(tempfile.TemporaryDirectory(prefix="holdfast.")))
        directory.chmod(0o755)
        exits.callback(lambda: [shutil.copy(log, logs) for log in directory.glob("*.log")])
        yield Cluster(program, directory, nodes, hosts(exits), exits)
