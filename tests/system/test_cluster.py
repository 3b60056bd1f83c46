"""How nodes form a cluster and keep it: absent founders, arbiters, slow hosts, containers and the boot."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

from .cluster import NODES, Cluster
from .conftest import REPOSITORY
from .waiting import until

NOBODY = 65534
SYSTEMD = Path("/usr/lib/systemd/systemd")


# Keeps a busy test machine from fencing a node by itself.
PATIENT = "[timers]\nsuspect_after_ms = 10000\n"


def test_a_new_cluster_has_all_features_while_a_founder_is_absent(cluster: Cluster) -> None:
    cluster.initialize()
    for node in (1, 2):
        cluster.start(node)
    cluster.await_listening(1)

    status = cluster.status(1)
    assert status["active_state_machine_version"] == status["state_machine_version"]


def test_an_arbiter_refuses_to_close_a_file_and_goes_on_working(cluster: Cluster) -> None:
    cluster.initialize(arbiter=3)
    for node in NODES:
        cluster.start(node)
    cluster.await_listening(1, 2)
    cluster.add_share()
    client = cluster.client(1)
    assert client.open("file", lease=0).is_persistent()
    client.drop()

    def disconnected_files() -> list[int]:
        files = json.loads(cluster.administer(3, "file", "list", "--json").stdout)
        return [file["id"] for file in files if file["node"] is None]

    until("the open waits for its client", disconnected_files)
    (file,) = disconnected_files()

    refusal = cluster.run(3, "file", "close", file)
    cluster.administer(3, "group", "add", "staff")
    assert refusal.returncode == 1 and "arbiter" in refusal.stderr, refusal.stderr
    cluster.administer(1, "file", "close", file)
    assert disconnected_files() == []


@pytest.mark.parametrize(("timers", "survives"), [(PATIENT, True), ("", False)], ids=["patient", "default"])
def test_a_node_survives_a_stall_only_with_a_longer_time(cluster: Cluster, timers: str, survives: bool) -> None:
    cluster.initialize(settings=timers)
    for node in NODES:
        cluster.start(node)
    cluster.await_listening(*NODES)
    stalled = cluster.processes[3]

    stalled.send_signal(signal.SIGSTOP)
    if not survives:
        assert stalled.wait(60) == -signal.SIGKILL
        return
    time.sleep(4)
    stalled.send_signal(signal.SIGCONT)

    until("the node has its lease again", lambda: cluster.run(3, "group", "add", "staff").returncode == 0)
    cluster.await_listening(3)
    assert stalled.poll() is None
    assert "considered lost" not in "".join(cluster.log(node).read_text() for node in NODES)


@pytest.mark.root
def test_a_fenced_node_ends_as_process_1_without_a_crash(cluster: Cluster) -> None:
    cluster.initialize(settings=f'[fence]\ncommand = ["{shutil.which("true")}"]\n')
    for node in (1, 2):
        cluster.start(node)
    cluster.start(3, wrapper=("unshare", "--pid", "--mount-proc", "--kill-child"))
    cluster.await_listening(*NODES)

    cluster.administer(1, "node", "fence", 3, "--yes", "--force")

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
