"""Each home directory has its limit, and all together have that of their share."""

import json
import os
import struct

import pytest
from holdclient import ALL_CAPABILITIES, Client, refused

from .file_changes import (
    DISPOSITION,
    PLAIN,
    create_tree,
    describe_tree,
    differences,
    give_name,
    open_file,
    query_info,
    set_info,
)
from .loop_node import NODE, LoopNode
from .processes import run
from .quotas import (
    MIB,
    RESTORED_WITHIN_SECONDS,
    apply,
    await_finding,
    can_write,
    findings,
    quota_of,
    start_service,
    start_without_root,
    store,
)
from .restores import DIRECTORY, read, restore, snapshot_of
from .share_clients import PASSWORD, USER
from .waiting import wait_until

pytestmark = pytest.mark.root

STATUS_DISK_FULL, STATUS_NOT_SAME_DEVICE = 0xC000007F, 0xC00000D4
FILE_SYSTEM, FULL_SIZE = 2, 7


@pytest.fixture
def node(new_loop_node) -> LoopNode:
    node = new_loop_node("btrfs")
    node.unmount()
    node.mount_options += ",user_subvol_rm_allowed"
    node.mount()
    return start_without_root(node)


def new_user(node: LoopNode, name: str, share: str = "data") -> Client:
    node.command("user", "add", name, input=f"{PASSWORD}\n")
    client = Client(name, PASSWORD, share, node.port, capabilities=ALL_CAPABILITIES)
    node.cluster.exits.callback(client.drop)
    return node.connect(client)


def disk_of(client: Client) -> tuple[int, int]:
    """The size and the free space, in whole MiB."""
    root = client.open("", **DIRECTORY)
    total, free, _, sectors, sector_bytes = struct.unpack("<3Q2I", query_info(root, FILE_SYSTEM, FULL_SIZE))
    root.close()
    return tuple(round(units * sectors * sector_bytes / MIB) for units in (total, free))


def within_the_promised_time(description: str, condition) -> None:
    wait_until(description, condition, RESTORED_WITHIN_SECONDS, 0.25)


def test_a_new_user_works_at_once_and_gets_the_limit(node):
    start_service(node.cluster)
    assert "warning" not in apply(node, name="data", path="data", home_directories=True, home_limit="8MiB")
    client, home = new_user(node, USER), node.volume / "data" / USER
    create_tree(client)
    assert disk_of(client)[0] == 8 and (home.stat().st_ino, home.stat().st_mode & 0o777) == (256, 0o700)
    within_the_promised_time("the home has its quota", lambda: quota_of(home) == 8 * MIB)
    assert "share" not in findings(node)
    large = open_file(client, "large")
    refused(lambda: [large.write(number << 16, os.urandom(1 << 16)) for number in range(200)], STATUS_DISK_FULL)

    assert "is enforced" in node.command("share", "set", "data", "--home-limit", "16MiB")
    assert quota_of(home) == 16 * MIB and disk_of(client)[0] == 16
    assert json.loads(node.command("share", "list", "--json"))[0]["policy"]["home_limit"] == 16 * MIB
    node.command("share", "set", "data", "--home-limit", "none")
    assert quota_of(home) is None
    new_user(node, "joe")
    assert (node.volume / "data/joe").stat().st_ino != 256
    assert "needs a share with home directories" in node.attempt("share", "add", "x", "--home-limit", "8MiB").stdout


@pytest.mark.slow
def test_the_limit_of_the_share_covers_its_homes_also_after_a_snapshot(node):
    start_service(node.cluster)
    node.command("share", "add", "data", "--home-directories", "--home-limit", "20MiB", "--size-limit", "30MiB")
    clients = {name: new_user(node, name) for name in (USER, "joe")}
    first, second = (node.volume / "data" / name for name in clients)
    within_the_promised_time("both have quotas", lambda: quota_of(first) == quota_of(second) == 20 * MIB)
    snapshot_of(node)
    store(first / "file", 18)
    within_the_promised_time("the other home has what is left", lambda: disk_of(clients["joe"]) == (20, 12))
    assert not can_write(second, 14) and can_write(second, 8)
    assert round(json.loads(node.command("share", "list", "--json"))[0]["used_bytes"] / MIB) == 18

    store(second / "file", 10)
    await_finding(node, 'share "data" is nearly full')
    (first / "file").unlink()
    run("sync", "-f", first)
    within_the_promised_time("the space is given out again", lambda: quota_of(second) == 20 * MIB)

    # The homes stay subvolumes, which the share's own quota does not count.
    node.command("share", "set", "data", "--home-limit", "none")
    assert can_write(first, 16) and not can_write(first, 22)
    node.command("share", "set", "data", "--size-limit", "none")
    assert [quota_of(path) for path in (first, second, first.parent)] == [None] * 3


@pytest.mark.slow
def test_without_the_service_status_says_what_is_missing(node):
    node.command("share", "add", "data", "--home-directories", "--home-limit", "8MiB")
    new_user(node, USER)
    home = node.volume / "data" / USER
    await_finding(node, f'NOT enforced: "data/{USER}": ')
    assert "holdfast maintenance reconcile" in findings(node)
    node.command("maintenance", "reconcile")
    assert quota_of(home) == 8 * MIB and "share" not in findings(node)
    node.command("share", "set", "data", "--home-limit", "none")
    assert quota_of(home) is None

    # A quota of the administrator stays, although the share's limit cannot cover its home then.
    run("btrfs", "qgroup", "limit", "5M", home)
    assert "a quota that Holdfast has not set" in node.attempt("share", "set", "data", "--size-limit", "50MiB").stdout
    node.command("share", "set", "data", "--size-limit", "none")
    assert quota_of(home) == 5 * MIB


@pytest.mark.slow
def test_storage_without_quotas_is_reported(new_loop_node):
    node = new_loop_node("xfs").create()
    start_service(node.cluster)
    node.command("share", "add", "data", "--home-directories", "--home-limit", "8MiB")
    assert disk_of(new_user(node, USER))[0] == 8
    await_finding(node, "Mount it with the option prjquota")


@pytest.mark.slow
def test_a_share_at_a_home_gives_that_user_another_limit(node):
    node.command("share", "add", "data", "--home-directories", "--home-limit", "8MiB")
    client = new_user(node, USER)
    node.command("share", "add", "more", "--path", f"data/{USER}", "--size-limit", "30MiB", "--allow-overlap")
    node.command("maintenance", "reconcile")
    assert quota_of(node.volume / "data" / USER) == 30 * MIB and disk_of(client)[0] == 30
    assert "NOT enforced" not in findings(node)


@pytest.mark.slow
def test_full_and_deleted_homes_are_restored_with_their_limits(new_loop_node):
    node = new_loop_node("btrfs").create()
    node.command("share", "add", "data", "--home-directories", "--home-limit", "8MiB", "--size-limit", "14MiB")
    client, home = new_user(node, USER), node.volume / "data" / USER
    create_tree(client)
    store(home / "large", 6)
    node.command("maintenance", "reconcile")
    expected, snapshot = describe_tree(client), snapshot_of(node)
    assert read(client, rf"{snapshot}\tree\old:large") == b"o" * 1000

    (home / "large").unlink()
    run("sync", "-f", home)
    store(home / "other", 7)
    restore(node, snapshot, "--user", USER)
    assert (home / "large").exists() and quota_of(home) == 8 * MIB

    run("btrfs", "subvolume", "delete", home)
    restore(node, snapshot)
    assert home.stat().st_ino == 256 and quota_of(home) == 8 * MIB
    assert differences(expected, describe_tree(client)) == []
    node.command("maintenance", "reconcile")
    assert "share" not in findings(node)


@pytest.mark.slow
def test_an_outer_share_copies_between_homes_and_recycles_within_them(new_loop_node):
    node = new_loop_node("btrfs").create()
    node.command("share", "add", "data", "--home-directories", "--home-limit", "8MiB", "--recycle-days", "3")
    node.command("share", "add", "all", "--path", "data", "--recycle-days", "3", "--allow-overlap")
    new_user(node, "joe")
    client = new_user(node, USER)
    node.command("user", "sid", USER, "--group", "S-1-5-32-544")
    file = open_file(client, "file", **PLAIN)
    file.write(0, b"content")
    file.close()
    address = node.cluster.hosts.address(NODE)
    copy = f"scopy {USER}/file joe/copy"
    run("smbclient", f"//{address}/all", "-p", node.port, "-U", f"{USER}%{PASSWORD}", "-c", copy)
    assert (node.volume / "data/joe/copy").read_bytes() == b"content"

    file = open_file(node.client("all"), rf"{USER}\file", **PLAIN)
    refused(lambda: give_name(file, r"joe\moved"), STATUS_NOT_SAME_DEVICE)
    set_info(file, DISPOSITION, b"\1")
    file.close()
    (recycled,) = node.volume.glob(f"data/{USER}/.holdfast-recycle/*/*/file")
    assert recycled.read_bytes() == b"content"
