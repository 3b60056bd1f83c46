"""How nodes form a cluster and keep it: absent founders, arbiters, slow hosts, containers and the boot."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from holdclient import Client

from system.conftest import REPOSITORY

NODES = (1, 2, 3)
NOBODY = 65534
SYSTEMD = Path("/usr/lib/systemd/systemd")


def until(what: str, holds: Callable[[], object], timeout: float = 90) -> None:
    deadline = time.monotonic() + timeout
    while not holds():
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.1)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


class Cluster:
    """Three founders on loopback, which the test starts one by one."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program = program
        self.directory = directory
        self.smb_port = free_port()
        self.peer_port = free_port()
        self.processes: dict[int, subprocess.Popen] = {}

    def create(self, arbiter: int | None = None, extra: str = "") -> None:
        (self.directory / "volume").mkdir()
        cluster_id = []
        for node in NODES:
            self.config(node).write_text(self.config_text(node, arbiter) + extra)
            created = self.run(node, "cluster", "init", *cluster_id)
            cluster_id = ["--cluster-id", re.search(r"of cluster (\S+):", created.stdout)[1]]

    def config(self, node: int) -> Path:
        return self.directory / f"node{node}.toml"

    def config_text(self, node: int, arbiter: int | None) -> str:
        text = f'[node]\nid = {node}\nfolder = "{self.directory}/node{node}"\n'
        if node != arbiter:
            text += f'[smb]\nlisten = ["127.0.0.{node}:{self.smb_port}"]\n'
            text += f'[[volume]]\nid = 1\npath = "{self.directory}/volume"\n'
        text += f'[cluster]\nlisten = "127.0.0.{node}:{self.peer_port}"\n'
        for peer in NODES:
            text += f'[[cluster.peer]]\nid = {peer}\naddress = "127.0.0.{peer}:{self.peer_port}"\n'
            text += 'role = "arbiter"\n' if peer == arbiter else ""
        return text

    def run(self, node: int, *words: object, check: bool = True, stdin: str = "") -> subprocess.CompletedProcess:
        command = [str(word) for word in (self.program, *words, "--config", self.config(node))]
        done = subprocess.run(command, check=False, capture_output=True, input=stdin, text=True, timeout=90)
        assert not check or done.returncode == 0, done.stderr
        return done

    def start(self, node: int, wrapper: tuple[str, ...] = ()) -> None:
        command = ["setpriv", "--pdeathsig", "KILL", *wrapper, self.program, "serve", "--config", self.config(node)]
        with (self.directory / f"log{node}").open("ab") as log:
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def status(self, node: int) -> dict:
        return json.loads(self.run(node, "status", "--json").stdout)

    def listens(self, node: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((f"127.0.0.{node}", self.smb_port)) == 0

    def wait_until_serving(self, *nodes: int) -> None:
        until(f"nodes {nodes} serve", lambda: all(self.listens(node) for node in nodes))

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


@pytest.fixture
def cluster(program: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    # A short path, because it contains the nodes' sockets.
    cluster = Cluster(program, tmp_path_factory.mktemp("cluster"))
    yield cluster
    cluster.kill()


# Keeps a busy test machine from fencing a node by itself.
PATIENT = "[timers]\nsuspect_after_ms = 10000\n"


def test_a_new_cluster_has_all_features_while_a_founder_is_absent(cluster: Cluster) -> None:
    cluster.create()
    for node in (1, 2):
        cluster.start(node)
    cluster.wait_until_serving(1)

    status = cluster.status(1)
    assert status["active_state_machine_version"] == status["state_machine_version"]


def test_an_arbiter_refuses_to_close_a_file_and_goes_on_working(cluster: Cluster) -> None:
    cluster.create(arbiter=3)
    for node in NODES:
        cluster.start(node)
    cluster.wait_until_serving(1, 2)
    cluster.run(1, "share", "add", "demo")
    cluster.run(1, "user", "add", "test", stdin="pass\n")
    client = Client("test", "pass", "demo", cluster.smb_port)
    client.connect("127.0.0.1")
    assert client.open("file", lease=0).is_persistent()
    client.drop()

    def disconnected_files() -> list[int]:
        files = json.loads(cluster.run(3, "file", "list", "--json").stdout)
        return [file["id"] for file in files if file["node"] is None]

    until("the open waits for its client", disconnected_files)
    (file,) = disconnected_files()

    refusal = cluster.run(3, "file", "close", file, check=False)
    cluster.run(3, "group", "add", "staff")
    assert refusal.returncode == 1 and "arbiter" in refusal.stderr, refusal.stderr
    cluster.run(1, "file", "close", file)
    assert disconnected_files() == []


@pytest.mark.parametrize(("timers", "survives"), [(PATIENT, True), ("", False)], ids=["patient", "default"])
def test_a_node_survives_a_stall_only_with_a_longer_time(cluster: Cluster, timers: str, survives: bool) -> None:
    cluster.create(extra=timers)
    for node in NODES:
        cluster.start(node)
    cluster.wait_until_serving(*NODES)
    stalled = cluster.processes[3]

    stalled.send_signal(signal.SIGSTOP)
    if not survives:
        assert stalled.wait(60) == -signal.SIGKILL
        return
    time.sleep(4)
    stalled.send_signal(signal.SIGCONT)

    until("the node has its lease again", lambda: cluster.run(3, "group", "add", "staff", check=False).returncode == 0)
    cluster.wait_until_serving(3)
    assert stalled.poll() is None
    assert "considered lost" not in "".join(log.read_text() for log in cluster.directory.glob("log?"))


@pytest.mark.root
def test_a_fenced_node_ends_as_process_1_without_a_crash(cluster: Cluster) -> None:
    cluster.create(extra=f'[fence]\ncommand = ["{shutil.which("true")}"]\n')
    for node in (1, 2):
        cluster.start(node)
    cluster.start(3, wrapper=("unshare", "--pid", "--mount-proc", "--kill-child"))
    cluster.wait_until_serving(*NODES)

    cluster.run(1, "node", "fence", 3, "--yes", "--force")

    assert cluster.processes[3].wait(60) == 128 + signal.SIGKILL


def test_the_program_needs_no_getcpu_in_the_vdso(program: Path) -> None:
    """The name is linked in only with the clocks of rustix, which panic on a kernel without that function."""
    assert program.read_bytes().count(b"__vdso_getcpu") == 0


@pytest.mark.skipif(not SYSTEMD.exists(), reason="needs systemd")
def test_the_boot_does_not_wait_for_a_quorum() -> None:
    with tempfile.TemporaryDirectory() as directory:
        units = Path(directory)
        units.chmod(0o755)
        for name in ("holdfast.service", "holdfast-mount.service", "holdfast-maintenance.service"):
            shutil.copy(REPOSITORY / "packaging" / name, units)
        (units / "multi-user.target.wants").mkdir()
        (units / "multi-user.target.wants/holdfast.service").symlink_to("../holdfast.service")
        dump = subprocess.run(
            [SYSTEMD, "--test", "--system", "--no-pager", "--unit=multi-user.target"],
            env={"SYSTEMD_UNIT_PATH": f"{units}:"},
            # The test mode, which only prints what a boot would do, is for users other than root.
            user=NOBODY if os.geteuid() == 0 else None,
            check=True,
            capture_output=True,
            text=True,
            timeout=60,
        ).stdout

    unit = re.search(r"-> Unit holdfast\.service:\n(.*?)-> (Unit|By jobs)", dump, re.DOTALL)[1]
    dependencies = set(re.findall(r"^\s*(\w+): (\S+) \(", unit, re.MULTILINE))
    assert ("WantedBy", "multi-user.target") in dependencies
    assert ("Before", "multi-user.target") not in dependencies
    assert {("After", "basic.target"), ("Conflicts", "shutdown.target"), ("Before", "shutdown.target")} <= dependencies
