"""A share that is a btrfs subvolume can do what one in the volume's root can, and is restored from a snapshot."""

import json
import os

import pytest
from holdclient import refused
from smbprotocol.open import CreateOptions

from .file_changes import (
    DISPOSITION,
    LINK,
    PLAIN,
    create_old_file,
    create_tree,
    describe_tree,
    differences,
    encrypt_tree,
    give_name,
    list_directory,
    open_file,
    set_info,
)
from .loop_node import IN_DIRECTORY, IN_SUBVOLUME, NODE
from .processes import run
from .restores import undo

pytestmark = pytest.mark.root

DIRECTORY = {"options": CreateOptions.FILE_DIRECTORY_FILE, **PLAIN}
STATUS_ACCESS_DENIED = 0xC0000022


@pytest.fixture
def node(new_loop_node):
    options = (*IN_SUBVOLUME, "--snapshot-every", "1d", "--snapshot-keep", "3")
    return new_loop_node("btrfs").create_with_share(*options)


def test_one_command_makes_the_subvolume_its_limit_and_its_schedule(node):
    assert (node.volume / "data").stat().st_ino == 256
    assert run("btrfs", "qgroup", "show", "--raw", "-rf", node.volume / "data").split()[-2] == str(100 << 20)
    shorter = ("--snapshot-every", "1d", "--snapshot-keep", "1")
    node.command("share", "add", "other", "--path", "other", "--create-directory", *shorter)
    (schedule,) = json.loads(node.command("snapshot", "list-schedules", "--json"))
    assert (schedule["interval_seconds"], schedule["keep"]) == (86_400, 3)


def test_a_new_object_has_no_name_until_it_is_complete(node):
    """Every attempt to store metadata fails. An object created under its name would have to be removed again."""
    client = node.client()
    open_file(client, "first").close()
    before = (node.volume / "data").stat().st_mtime_ns
    with node.injected("fsetxattr", "error=EDQUOT", None):
        for how in ({}, DIRECTORY):
            with pytest.raises(Exception, match="0xc000007f|0xc0000044"):
                open_file(client, "second", **how)
    assert (node.volume / "data").stat().st_mtime_ns == before
    assert list_directory(open_file(client, "", **DIRECTORY)) == [("first", False)]


def test_a_replaced_file_stays_open_across_a_restart(node):
    client = node.client()
    old = open_file(client, "document", lease=None)
    old.write(0, b"old")
    new = open_file(client, "document.new", **PLAIN)
    new.write(0, b"new")
    give_name(new, "document", replace=True)
    node.cluster.kill(NODE)
    node.start()
    assert old.reconnect(node.connect(client)).read(0, 3) == b"old"
    assert (node.volume / "data/document").read_bytes() == b"new"


def test_a_link_and_a_directory_replace_a_file(node):
    client = node.client()
    for name in ("a", "b", "c"):
        open_file(client, name, **PLAIN).close()
    give_name(open_file(client, "a", **PLAIN), "b", LINK, replace=True)
    give_name(open_file(client, "d", **DIRECTORY), "c", replace=True)
    assert os.path.samefile(node.volume / "data/a", node.volume / "data/b") and (node.volume / "data/c").is_dir()


def test_a_client_can_remove_a_subvolume_in_its_share(node):
    run("btrfs", "subvolume", "create", node.volume / "data/nested")
    client = node.client()
    for name, how in ((r"nested\file", {"lease": None}), ("nested", DIRECTORY)):
        handle = open_file(client, name, **how)
        assert (node.volume / "data/nested/.holdfast").is_dir()
        set_info(handle, DISPOSITION, b"\1")
        handle.close()
    assert not (node.volume / "data/nested").exists()


@pytest.mark.parametrize("share", [IN_SUBVOLUME, IN_DIRECTORY, ()], ids=["subvolume", "directory", "volume"])
def test_an_overwritten_share_is_restored_from_a_snapshot(new_loop_node, share):
    node = new_loop_node("btrfs").create_with_share(*share)
    client = node.client()
    create_tree(client)
    node.command("acl", "set", "data/tree/sub dir", "--read", "Administrators")
    expected = describe_tree(client)
    snapshot = node.command("snapshot", "create").strip()
    encrypt_tree(client, expected)
    encrypted = describe_tree(client)
    open_file(client, r"tree\-rf")

    refusal = node.attempt("snapshot", "restore", snapshot, "data", "--yes")
    assert refusal.returncode == 1 and "share deny data" in refusal.stdout
    node.command("share", "deny", "data", "Authenticated Users")
    refused(lambda: open_file(client, "late"), STATUS_ACCESS_DENIED)
    node.command("snapshot", "restore", snapshot, "data", "--yes")
    node.command("share", "revoke", "data", "--all")
    assert differences(expected, describe_tree(client)) == []
    create_old_file(client, "afterwards")

    undo(node)
    assert differences(encrypted, describe_tree(client)) == []
