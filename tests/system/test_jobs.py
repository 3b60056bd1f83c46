"""Restores, snapshots and sizes work from a host without the volume, and a job has a true answer across a failover."""

import contextlib
import fcntl
import json
import os
import subprocess
import tempfile
import threading
from collections.abc import Iterator

import pytest

from .backups import ResticBackup
from .loop_node import IMAGE_BYTES, IN_SUBVOLUME, NODE, SHARE, LoopNode
from .processes import run
from .restores import COPYING_SNAPSHOTS, contents, fill, leftovers, limit_of, replaced, restore, snapshot_of
from .share_clients import USER
from .waiting import PATIENCE_SECONDS, until

pytestmark = [pytest.mark.root, pytest.mark.slow]

ARBITER = 3
OLD = {"folder": None, "folder/a": b"old", "file": b"old"}
NEW = {"folder": None, "folder/a": b"new", "file": b"new"}


def write(node: LoopNode, content: str) -> None:
    fill(node.volume / "data/folder", ["a"], content)
    fill(node.volume / "data", ["file"], content)
    run("sync", "-f", node.volume)


def prepare(node: LoopNode) -> str:
    write(node, "old")
    snapshot = snapshot_of(node)
    write(node, "new")
    return snapshot


def start_service(node: LoopNode, number: int) -> subprocess.Popen:
    words = ("maintenance", "serve", "--state-directory", node.directory / f"state{number}")
    service = node.cluster.start_service(number, "maintenance", *words)
    until("the service reports", lambda: node.cluster.status(number)["nodes"][number - 1]["maintenance"])
    return service


def remotely(node: LoopNode, *words) -> str:
    return node.cluster.administer(ARBITER, *words).stdout


def read_until(command: subprocess.Popen, text: str) -> None:
    deadline, lines = threading.Timer(PATIENCE_SECONDS, command.kill), []
    deadline.start()
    while not lines or text not in lines[-1]:
        lines.append(command.stdout.readline())
        assert lines[-1], lines
    deadline.cancel()


@contextlib.contextmanager
def locked_by_another_host(node: LoopNode, name: str) -> Iterator[None]:
    restores = node.volume / ".holdfast/restores"
    restores.mkdir(exist_ok=True)
    with (restores / name).open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@pytest.fixture
def servers(new_cluster) -> LoopNode:
    """Nodes 1 and 2 share a btrfs. The arbiter has no volume."""
    node = LoopNode(new_cluster(), "btrfs", IMAGE_BYTES)
    node.cluster.create(arbiter=ARBITER)
    node.cluster.add_share(*IN_SUBVOLUME, name=SHARE)
    return node


def test_commands_work_on_a_host_without_the_volume(servers):
    node, data = servers, servers.volume / "data"
    write(node, "old")
    snapshot = remotely(node, "snapshot", "create").strip()
    write(node, "new")
    refusal = node.cluster.run(ARBITER, "restore", "data", "--snapshot", snapshot, "--yes")
    assert refusal.returncode == 1 and "systemctl start holdfast-maintenance" in refusal.stderr, refusal

    start_service(node, 2)
    until("the arbiter finds the service", lambda: node.cluster.run(ARBITER, "replaced", "list").returncode == 0)
    remotely(node, "audit", "set", "administration")
    preview = node.cluster.run(ARBITER, "restore", "data", "folder", "--snapshot", snapshot)
    assert preview.returncode == 1 and 'This replaces "data/folder"' in preview.stderr, preview
    for path, cause in (("../x", "is no path in a share"), ("absent", 'has no "data/absent"')):
        refusal = node.cluster.run(ARBITER, "restore", "data", path, "--snapshot", snapshot, "--yes")
        assert refusal.returncode == 1 and cause in refusal.stderr, refusal
    assert contents(data) == NEW

    assert 'Restored "data"' in remotely(node, "restore", "data", "--snapshot", snapshot, "--yes")
    assert contents(data) == OLD and limit_of(data) == 100 << 20
    (first,) = json.loads(remotely(node, "replaced", "list", "--json"))
    assert [first] == replaced(node)
    remotely(node, "replaced", "restore", first["name"], "--yes")
    assert contents(data) == NEW
    remotely(node, "replaced", "delete", first["name"], "--yes")
    assert first["name"] not in remotely(node, "replaced", "list")

    remotely(node, "acl", "set", "data/folder", "--read", USER)
    for words in (("acl", "show", "data/folder"), ("why", USER, "data/folder")):
        assert remotely(node, *words) == node.command(*words)

    assert "is enforced" in remotely(
        node, "share", "add", "more", "--path", "more", "--create-directory", "--size-limit", "9MiB"
    )
    assert limit_of(node.volume / "more") == 9 << 20
    remotely(node, "share", "remove", "more")
    refusal = node.cluster.run(ARBITER, "share", "add", "nowhere", "--volume", "7", "--path", "/")
    assert refusal.returncode == 1 and "there is no volume 7" in refusal.stderr, refusal

    remotely(node, "share", "deny", "data", "Authenticated Users")
    remotely(node, "snapshot", "restore", snapshot, "data", "--yes")
    assert contents(data) == OLD
    for noun, field in (("share", "used_bytes"), ("snapshot", "frees_bytes")):
        (row,) = json.loads(remotely(node, noun, "list", "--measure", "--json"))
        assert row[field] > 0
    remotely(node, "snapshot", "delete", snapshot, "--yes")
    assert remotely(node, "snapshot", "list") == ""
    assert "every 1d" in remotely(node, "snapshot", "schedule", "--every", "1d", "--keep", "2")

    records = map(json.loads, (node.cluster.data_directory(2) / "audit/audit.jsonl").read_text().splitlines())
    jobs = [record for record in records if "through node 3" in record.get("change", "")]
    done = [record["event"] for record in jobs if record["outcome"] == "done"]
    assert done == ["restore", "undo restore", "delete replaced files", "restore"]
    assert {record["user"] for record in jobs} == {"root"}


def test_a_job_that_a_failover_interrupts_early_is_not_done_and_can_be_repeated(servers):
    node, words = servers, ("restore", "data", "--snapshot", prepare(servers), "--yes")
    for number in (1, 2):
        start_service(node, number)
    with locked_by_another_host(node, "lock"):
        command = node.cluster.spawn(ARBITER, *words)
        read_until(command, "waiting for another restore")
        node.cluster.kill(NODE)
        until(
            "node 2 inquires", lambda: "waiting for another restore" in node.cluster.log(2, "maintenance").read_text()
        )
    output = command.communicate(timeout=3 * PATIENCE_SECONDS)[0]
    assert command.returncode == 1 and "no file was changed" in output, output
    assert contents(node.volume / "data") == NEW
    remotely(node, *words)
    assert contents(node.volume / "data") == OLD


def test_a_job_that_a_failover_interrupts_late_is_done(servers):
    node, data, snapshot = servers, servers.volume / "data", prepare(servers)
    for number in (1, 2):
        start_service(node, number)
    with node.injected("renameat2", "delay_enter=600s:when=2", None) as tracer:
        command = node.cluster.spawn(ARBITER, "restore", "data", "--snapshot", snapshot, "--yes")
        until("the share is half emptied", lambda: len({"folder", "file"} & set(os.listdir(data))) == 1)
        node.cluster.processes[NODE].kill()
        # A tracer that is delaying a call never lets go of a killed process.
        tracer.kill()
    output = command.communicate(timeout=3 * PATIENCE_SECONDS)[0]
    assert command.returncode == 0 and "its change is complete" in output, output
    assert contents(data) == OLD and leftovers(node) == [] and limit_of(data) == 100 << 20


def field(number: int, value: str | bytes | int) -> bytes:
    """A field of protobuf, for numbers and lengths below 128."""
    is_number = isinstance(value, int)
    tag = number << 3 | (0 if is_number else 2)
    head = bytes([tag] if tag < 128 else [tag & 127 | 128, tag >> 7])
    value = value.encode() if isinstance(value, str) else value
    return head + (bytes([value]) if is_number else bytes([len(value)]) + value)


def run_as_service(node: LoopNode, job_id: str, kind: bytes, is_inquiry: bool = False) -> bytes:
    """Returns the encoded JobOutcome."""
    assignment = field(1, field(1, job_id) + field(2, 1) + kind) + field(3, int(is_inquiry))
    with tempfile.TemporaryFile(buffering=0) as channel:
        channel.write(assignment)
        channel.seek(0)
        node.command("maintenance", "job", "--state-directory", node.directory / "state", stdin=channel, input=None)
        channel.seek(len(assignment))
        return channel.read()


def test_root_checks_each_job_and_remembers_its_outcome(new_loop_node):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    snapshot, data = prepare(node), node.volume / "data"
    fill(data / "large", ["newer"], "x" * 100_000)
    (data / "link").symlink_to(node.directory)

    def browse(path: str, snapshot: str = "") -> bytes:
        return run_as_service(node, "0" * 16, field(14, field(1, "data") + field(2, path) + field(3, snapshot)))

    assert b"large" in browse("") and b"newer" in browse("LARGE")
    assert b"folder" in browse("", snapshot) and b"large" not in browse("", snapshot)
    assert b"there is no folder" in browse("link") and b"follows no link" in browse("link/volume")
    assert b"is no path in a share" in browse("..") and b"belongs to the server" in browse(".holdfast")
    sizes = run_as_service(node, "0" * 16, field(16, field(1, "data") + field(3, 127)))
    assert sizes.index(b"large") < sizes.index(b"folder") and b"link" not in sizes

    beside = field(10, field(1, "data") + field(2, "file") + field(4, snapshot) + field(6, 1))
    assert b"no valid id" in run_as_service(node, "../" + "0" * 13, beside)
    # A job that was reported as not done never begins, and one that has replaced nothing is still known as done.
    assert b"no file was changed" in run_as_service(node, "1" * 16, beside, is_inquiry=True)
    assert b"no file was changed" in run_as_service(node, "1" * 16, beside)
    assert not (data / "file (restored)").exists()
    is_done = bytes([2]) + field(1, 1)
    assert run_as_service(node, "2" * 16, beside) == is_done and replaced(node) == []
    assert run_as_service(node, "2" * 16, beside, is_inquiry=True) == is_done
    assert [path.read_text() for path in data.glob("file (*")] == ["old"]


def test_a_restore_waits_while_the_storage_takes_a_snapshot(new_loop_node):
    node = new_loop_node("xfs")
    gate = node.directory / "gate"
    command = node.cluster.script("snapshot", f"while [ -e {gate} ]; do sleep 0.1; done\n{COPYING_SNAPSHOTS}")
    node.cluster.initialize(settings=f'snapshots = ".snapshots/%Y%m%d%H%M%S"\nsnapshot_command = ["{command}"]')
    node.start()
    node.cluster.add_share("--path", "data", "--create-directory", name=SHARE)
    first = prepare(node)
    gate.touch()
    creation = node.cluster.spawn(NODE, "snapshot", "create")
    until("the snapshot is begun", lambda: "creating" in node.command("snapshot", "list"))
    restoration = node.cluster.spawn(NODE, "restore", "data", "--snapshot", first, "--yes")
    read_until(restoration, "waiting for the end of a snapshot")
    gate.unlink()
    assert creation.wait(PATIENCE_SECONDS) == 0 and restoration.wait(PATIENCE_SECONDS) == 0
    second = json.loads(node.command("snapshot", "list", "--json"))[-1]
    assert contents(node.volume / second["path"] / "data") == NEW and contents(node.volume / "data") == OLD


def test_backups_and_refills_of_different_hosts_wait_for_each_other(new_loop_node):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    snapshot, backup = prepare(node), ResticBackup(node)
    backup.set_up()
    with locked_by_another_host(node, "lock"):
        copy = node.cluster.spawn(NODE, "backup", "run", *backup.state)
        read_until(copy, "waiting for the end of a restore")
    assert copy.wait(3 * PATIENCE_SECONDS) == 0
    with locked_by_another_host(node, "refill-lock"):
        restore(node, snapshot, "file")
        refill = node.cluster.spawn(NODE, "restore", "data", "--snapshot", snapshot, "--yes")
        read_until(refill, "waiting for the end of a backup")
        assert contents(node.volume / "data") == NEW | {"file": b"old"}
    assert refill.wait(PATIENCE_SECONDS) == 0 and contents(node.volume / "data") == OLD


def test_the_status_warns_of_restores_that_cannot_be_tidied(new_loop_node):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    restore(node, prepare(node), "file")
    name = replaced(node)[0]["name"]
    (node.volume / ".holdfast/restores" / name / "record").write_text("damaged")
    start_service(node, NODE)
    node.cluster.await_verdict([NODE], "WARNING", f"restores of volume 1 cannot be tidied: restore {name}")
