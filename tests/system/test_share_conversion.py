"""`holdfast share convert` makes a share on btrfs a subvolume, and its home directories with a limit."""

import itertools
import os
import struct
import subprocess

import pytest
from holdclient import refused

from .file_changes import BASIC, create_old_file, create_tree, describe_tree, differences, open_file, query_info
from .loop_node import IN_DIRECTORY, NODE, LoopNode
from .processes import run
from .quotas import start_service
from .restores import READING, contents, fill, leftovers, limit_of, read, replaced, snapshot_of, tidy
from .share_clients import USER
from .waiting import until

pytestmark = pytest.mark.root

STATUS_DISK_FULL = 0xC000007F


@pytest.fixture
def node(new_loop_node) -> LoopNode:
    """With a share whose directory is an ordinary one."""
    return new_loop_node("btrfs").create_with_share(*IN_DIRECTORY)


def is_subvolume(path) -> bool:
    return path.stat().st_ino == 256


def convert(node, share="data") -> subprocess.CompletedProcess:
    return node.attempt("share", "convert", share, "--yes")


def creation_and_change_time(client, name):
    handle = client.open(name, **READING)
    creation, _, _, change = struct.unpack_from("<4Q", query_info(handle, 1, BASIC))
    handle.close()
    return creation, change


def test_a_converted_share_looks_the_same_to_a_connected_client_and_takes_a_limit(node):
    client, data = node.client(), node.volume / "data"
    create_tree(client)
    node.command("acl", "set", "data/tree/sub dir", "--read", "Administrators")
    fill(data, ["of the host"], "old")
    run("btrfs", "subvolume", "create", data / "nested")
    fill(data / "nested", ["file"], "nested")
    os.link(data / "of the host", node.volume / "outside")
    expected, times = describe_tree(client), creation_and_change_time(client, "of the host")
    snapshot = snapshot_of(node)

    held = client.open(r"tree\new", **READING)
    refusal = convert(node)
    assert refusal.returncode == 1 and "data/tree/new" in refusal.stdout and "--beside" not in refusal.stdout
    held.close()
    assert not is_subvolume(data)

    done = convert(node)
    assert done.returncode == 0 and "file ids have changed" in done.stdout, done.stdout
    assert '"data/of the host" is no hard link any more' in done.stdout and done.stdout.count("hard link") == 1
    assert is_subvolume(data) and is_subvolume(data / "nested") and leftovers(node) == []
    assert differences(expected, describe_tree(client)) == []
    assert creation_and_change_time(client, "of the host") == times
    assert os.path.samefile(data / "tree/new", data / "tree/sub dir/link")
    assert read(client, r"nested\file") == b"nested"
    assert read(client, rf"{snapshot}\tree\old:large") == b"o" * 1000
    create_old_file(client, "afterwards")
    assert "needs no conversion" in convert(node).stdout and len(replaced(node)) == 1

    node.command("share", "set", "data", "--size-limit", "10MiB")
    large = open_file(client, "large")
    refused(lambda: [large.write(number << 16, os.urandom(1 << 16)) for number in range(200)], STATUS_DISK_FULL)


def test_what_a_subvolume_cannot_hold_is_refused(node):
    data = node.volume / "data"
    fill(data / ".holdfast", ["file"], "a user's")
    assert "is reserved at the top of a subvolume" in convert(node).stdout
    (data / ".holdfast").rename(data / "renamed")
    run("btrfs", "subvolume", "snapshot", "-r", node.volume, data / "frozen")
    assert '"data/frozen" is a mount point, or read-only' in convert(node).stdout
    assert not is_subvolume(data) and replaced(node) == []


@pytest.mark.slow
@pytest.mark.parametrize("name", ["old", "old:large"])
def test_a_change_during_the_copy_is_not_lost(node, name):
    client = node.client()
    create_old_file(client, "old")
    # The command waits at its last sync before it asks the node, long enough for one write.
    plans = node.volume / ".holdfast/restores"
    delay = ("strace", "-f", "-o", os.devnull, "-e", "trace=syncfs", "-e", "inject=syncfs:delay_exit=3s:when=1")
    words = node.cluster.command_line(NODE, "share", "convert", "data", "--yes")
    with subprocess.Popen([*delay, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as command:
        until("the copy is complete", lambda: list(plans.glob("*/plan")))
        handle = open_file(client, name)
        handle.write(0, b"new")
        handle.close()
        output = command.communicate()[0]
    assert command.returncode == 1 and "changed while they were being copied" in output, output
    assert not is_subvolume(node.volume / "data") and leftovers(node) == []
    assert convert(node).returncode == 0
    assert read(client, name).startswith(b"newo")


@pytest.mark.slow
def test_homes_with_a_limit_are_converted_one_by_one(node):
    data = node.volume / "data"
    node.command("share", "set", "data", "--home-directories")
    assert convert(node).returncode == 0
    client = node.client()
    create_tree(client)
    expected = describe_tree(client)
    fill(data / "other", ["file"], "other")
    assert "needs no conversion" in convert(node).stdout

    warning = node.attempt("share", "set", "data", "--home-limit", "10MiB").stdout
    assert "NOT enforced" in warning and "holdfast share convert" in warning
    held = client.open(r"tree\new", **READING)
    assert convert(node).returncode == 1
    assert is_subvolume(data / "other") and not is_subvolume(data / USER)
    held.close()
    assert convert(node).returncode == 0
    assert [limit_of(data / name) for name in ("other", USER)] == [10 << 20] * 2
    assert differences(expected, describe_tree(client)) == []
    until("the warning ends", lambda: "NOT enforced" not in node.attempt("status").stdout)


@pytest.mark.slow
def test_the_power_is_cut_at_each_step_of_the_node(node):
    outcomes = []
    for call in ("renameat", "renameat2", "fsync"):
        for number in itertools.count(1):
            name = f"{call}-{number}"
            share = node.volume / name
            fill(share / "folder", ["a", "b"], "old")
            expected = contents(share)
            node.command("share", "add", name, "--path", name)
            run("sync", "-f", share)
            server = node.cluster.processes[NODE]
            with node.injected(call, f"signal=KILL:when={number}", None):
                command = node.cluster.spawn(NODE, "share", "convert", name, "--yes")
                until("the node or the command ends", lambda: server.poll() is not None or command.poll() == 0)  # noqa: B023
            if server.poll() is None:
                break
            command.kill()
            command.wait()
            node.cut_power()
            assert contents(share) == expected, name
            outcomes.append(is_subvolume(share))
            node.start()
            assert read(node.client(name), r"folder\a") == b"old"
            tidy(node)
            assert convert(node, name).returncode == 0
            assert is_subvolume(share) and contents(share) == expected and leftovers(node) == []
    assert set(outcomes) == {False, True}


@pytest.mark.slow
def test_the_service_converts_for_a_host_that_cannot(node):
    fill(node.volume / "data", ["file"], "old")
    start_service(node.cluster)
    until("the service runs", lambda: node.cluster.status(NODE)["nodes"][0]["maintenance"])
    # Without the configuration, the command does not know where the volume is.
    output = run(node.program, "share", "convert", "data", "--yes", "--node-dir", node.cluster.data_directory(NODE))
    assert 'Converted "data": 1 file.' in output and is_subvolume(node.volume / "data")
