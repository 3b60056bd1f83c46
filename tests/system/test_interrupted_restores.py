"""A restore is interrupted at each of its steps. Clients find the old files or the new ones, and nothing is left."""

import concurrent.futures
import itertools
import os
import subprocess
import time

import pytest

from .file_changes import list_directory
from .loop_node import IMAGE_BYTES, IN_SUBVOLUME, NODE, SHARE, LoopNode
from .processes import run
from .restores import (
    DIRECTORY,
    assert_refused,
    contents,
    create_on_xfs,
    fill,
    leftovers,
    limit_of,
    read,
    replaced,
    restore,
    snapshot_of,
    tidy,
    undo,
)
from .waiting import PATIENCE_SECONDS, until

pytestmark = [pytest.mark.root, pytest.mark.slow]

RESTORED = {"folder": None, "folder/a": b"old", "folder/b": b"old", "file": b"old"}
DAMAGED = {"folder": None, "folder/a": b"new", "folder/note": b"new", "note": b"new"}


def prepare(node: LoopNode) -> str:
    fill(node.volume / "data/folder", ["a", "b"], "old")
    fill(node.volume / "data", ["file"], "old")
    snapshot = snapshot_of(node)
    damage(node)
    return snapshot


def damage(node: LoopNode) -> None:
    data = node.volume / "data"
    run("rm", "-rf", data / "folder", data / "file")
    fill(data / "folder", ["a", "note"], "new")
    fill(data, ["note"], "new")
    run("sync", "-f", data)


def seen_by(client, path: str = "") -> dict:
    handle = client.open(path, **DIRECTORY)
    entries = list_directory(handle)
    handle.close()
    seen = {}
    for name, is_directory in entries:
        below = f"{path}\\{name}".lstrip("\\")
        seen[below.replace("\\", "/")] = None if is_directory else read(client, below)
        seen |= seen_by(client, below) if is_directory else {}
    return seen


def restored_state(path: list[str]) -> dict:
    return {"folder": None, "folder/a": b"old", "folder/b": b"old", "note": b"new"} if path else RESTORED


def start_restore(node: LoopNode, snapshot: str, path: list[str]) -> subprocess.Popen:
    return node.cluster.spawn(NODE, "restore", "data", *path, "--snapshot", snapshot, "--yes")


def kill_node_at(node: LoopNode, call: str, number: int, snapshot: str, path: list[str]) -> subprocess.Popen | None:
    """Returns the command. None if the restore makes fewer such calls, and has ended."""
    server = node.cluster.processes[NODE]
    with node.injected(call, f"signal=KILL:when={number}", None):
        command = start_restore(node, snapshot, path)
        until("the node or the command ends", lambda: server.poll() is not None or command.poll() == 0)
    return None if server.poll() is None else command


@pytest.mark.parametrize("path", [["folder"], []], ids=["folder", "share"])
@pytest.mark.parametrize("file_system", ["btrfs", "xfs"])
def test_the_power_is_cut_at_each_step_of_the_node(new_loop_node, file_system, path):
    node = new_loop_node(file_system)
    create_on_xfs(node, *IN_SUBVOLUME) if file_system == "xfs" else node.create_with_share(*IN_SUBVOLUME)
    snapshot, cuts, limit = prepare(node), 0, limit_of(node.volume / "data")
    for call in ("renameat", "renameat2", "fsync"):
        for number in itertools.count(1):
            damage(node)
            if not (command := kill_node_at(node, call, number, snapshot, path)):
                break
            command.kill()
            command.wait()
            node.cut_power()
            cuts += 1
            if path:
                assert contents(node.volume / "data") in (DAMAGED, restored_state(path)), (call, number)
            node.start()
            seen = seen_by(node.client())
            assert seen in (DAMAGED, restored_state(path)), (call, number)
            tidy(node)
            assert contents(node.volume / "data") == seen and leftovers(node) == []
            assert limit_of(node.volume / "data") == limit
            if seen != DAMAGED:
                undo(node)
                assert contents(node.volume / "data") == DAMAGED
    assert cuts >= 5


def test_another_node_finishes_a_restore_and_its_clients_wait_for_that(new_cluster):
    node = LoopNode(new_cluster(), "btrfs", IMAGE_BYTES)
    node.cluster.create()
    node.cluster.add_share(*IN_SUBVOLUME, name=SHARE)
    snapshot = prepare(node)
    client = node.cluster.client(2, share=SHARE)
    held = client.open(r"folder\a", persistent=False, durable=False)
    assert_refused(node, snapshot, cause="data/folder/a")
    held.close()
    assert seen_by(client) == DAMAGED
    # The node stops with the share half emptied.
    delay = node.injected("renameat2", "delay_enter=600s:when=2", None)
    with concurrent.futures.ThreadPoolExecutor() as pool, delay as tracer:
        command = start_restore(node, snapshot, [])
        until("an entry is gone", lambda: len({"folder", "note"} & set(os.listdir(node.volume / "data"))) == 1)
        content = pool.submit(read, client, "file")
        time.sleep(1)
        assert not content.done()
        node.cluster.processes[NODE].kill()
        # A tracer that is delaying a call never lets go of a killed process.
        tracer.kill()
    assert content.result(PATIENCE_SECONDS) == b"old" and seen_by(client) == RESTORED
    assert "Restored" in command.communicate(timeout=PATIENCE_SECONDS)[0]
    until("node 2 tidies", lambda: node.cluster.run(2, "replaced", "tidy", "--volume", "1").returncode == 0)
    assert leftovers(node) == [] and limit_of(node.volume / "data") == 100 << 20


@pytest.mark.parametrize("call", ["mkdirat", "fsync", "syncfs", "unlinkat"])
def test_the_command_is_killed_at_each_step(new_loop_node, call):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    snapshot = prepare(node)
    words = node.cluster.command_line(NODE, "restore", "data", "--snapshot", snapshot, "--yes")
    for number in itertools.count(1):
        damage(node)
        injection = ("-e", f"trace={call}", "-e", f"inject={call}:signal=KILL:when={number}")
        if subprocess.run(["strace", "-f", "-o", os.devnull, *injection, *words]).returncode == 0:
            break
        found = contents(node.volume / "data")
        assert found in (DAMAGED, RESTORED), number
        tidy(node)
        assert leftovers(node) == [] and limit_of(node.volume / "data") == 100 << 20
        assert len(replaced(node)) == (found == RESTORED)
        if found == RESTORED:
            undo(node)
            assert contents(node.volume / "data") == DAMAGED
        for files in replaced(node):
            node.command("replaced", "delete", files["name"], "--yes")
    assert number > 1


def test_a_move_that_the_storage_refuses_is_undone(new_loop_node):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    snapshot = prepare(node)
    # After the former metadata and two phases, these calls move the restored entries in.
    for call, number in (("renameat2", 2), ("renameat", 4), ("renameat", 5)):
        with node.injected(call, f"error=ENOSPC:when={number}", None):
            assert_refused(node, snapshot, cause="No space left")


def test_storage_that_cannot_exchange_names_restores(new_loop_node):
    node = create_on_xfs(new_loop_node("xfs"), *IN_SUBVOLUME)
    snapshot = prepare(node)
    with node.injected("renameat2", "error=EINVAL", None):
        for path in (["folder"], []):
            restore(node, snapshot, *path)
            assert seen_by(node.client()) == restored_state(path)
            undo(node)
            assert seen_by(node.client()) == DAMAGED
