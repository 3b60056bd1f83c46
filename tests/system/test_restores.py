"""`holdfast restore` puts a file, a folder, a home directory or a share back while clients stay connected."""

import json
import os
import threading
import time

import pytest
from holdclient import refused
from smbprotocol.change_notify import FileAction

from .backups import ResticBackup
from .cluster import USER
from .file_changes import PLAIN, create_tree, describe_tree, differences, encrypt_tree, list_directory, open_file
from .loop_node import IN_DIRECTORY, IN_SUBVOLUME, NODE, SHARE, LoopNode
from .processes import run
from .restores import (
    DIRECTORY,
    READING,
    assert_refused,
    contents,
    create_on_xfs,
    fill,
    has_xfs_quotas,
    leftovers,
    limit_of,
    read,
    replaced,
    restore,
    snapshot_of,
    undo,
)
from .test_tree_watches import TreeWatch
from .waiting import PATIENCE_SECONDS, until

pytestmark = pytest.mark.root

STATUS_OBJECT_NAME_NOT_FOUND = 0xC0000034
NOBODY = 65534


@pytest.fixture
def node(new_loop_node):
    return new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)


def create_as_ordinary_user(node: LoopNode) -> LoopNode:
    run("mount", "-o", "remount,user_subvol_rm_allowed", node.volume)
    node.cluster.initialize()
    run("chown", "-R", f"{NOBODY}:{NOBODY}", node.volume, node.cluster.data_directory(NODE), node.config)
    node.cluster.programs[NODE] = node.directory / "holdfast"
    run("install", node.program, node.directory / "holdfast")
    account = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--pdeathsig", "KILL")
    node.cluster.start(NODE, wrapper=account)
    until("the node serves", lambda: ", serving," in node.attempt("status").stdout)
    node.cluster.add_share(*IN_SUBVOLUME, name=SHARE)
    return node


LAYOUTS = {
    "btrfs-ordinary-user": lambda new: create_as_ordinary_user(new("btrfs")),
    "btrfs-directory": lambda new: new("btrfs").create_with_share(*IN_DIRECTORY),
    "btrfs-volume": lambda new: new("btrfs").create_with_share(),
    "xfs-project": lambda new: create_on_xfs(new("xfs"), *IN_SUBVOLUME),
}
QUICK_LAYOUTS = ("btrfs-ordinary-user",)


@pytest.mark.parametrize(
    "layout", [pytest.param(name, marks=() if name in QUICK_LAYOUTS else pytest.mark.slow) for name in LAYOUTS]
)
def test_a_connected_client_sees_a_folder_and_a_share_as_they_were_and_the_restore_undone(new_loop_node, layout):
    node = LAYOUTS[layout](new_loop_node)
    client = node.client()
    create_tree(client)
    node.command("acl", "set", "data/tree/sub dir", "--read", "Administrators")
    expected = describe_tree(client)
    snapshot = snapshot_of(node)
    encrypt_tree(client, expected)
    encrypted = describe_tree(client)
    for path in (["TREE"], []):
        restore(node, snapshot, *path)
        assert differences(expected, describe_tree(client)) == []
        undo(node)
        assert differences(encrypted, describe_tree(client)) == []
    restore(node, snapshot, "tree")
    encrypt_tree(client, expected)
    assert read(client, r"tree\sub dir\link").startswith(b"encrypted")
    assert len(replaced(node)) == 5 and leftovers(node) == []


@pytest.mark.slow
@pytest.mark.parametrize("layout", ["btrfs-ordinary-user", "btrfs-volume", "xfs-project"])
def test_a_folder_and_a_share_are_restored_from_a_backup_which_lacks_the_replaced_files(new_loop_node, layout):
    node = LAYOUTS[layout](new_loop_node)
    client, backup = node.client(), ResticBackup(node)
    create_tree(client)
    expected = describe_tree(client)
    backup.set_up()
    backup.copy()
    for path in (["Tree"], []):
        encrypt_tree(client, expected)
        node.command("restore", "data", *path, "--backup", "latest", "--yes", *backup.state)
        assert differences(expected, describe_tree(client)) == []
    missing = node.attempt("restore", "data", "never", "--backup", "latest", "--yes", *backup.state)
    assert missing.returncode == 1 and "no file was changed" in missing.stdout and "never" in missing.stdout
    backup.copy()
    assert len(replaced(node)) == 2 and leftovers(node) == []
    assert "/note" not in backup.restic("ls", "latest")


def test_a_file_comes_back_in_place_beside_itself_and_with_its_missing_parents(node):
    data = node.volume / "data"
    fill(data / "a/b", ["plan.txt", "other"], "old")
    os.setxattr(data / "a", "user.tag", b"kept")
    with (data / "a/b/sparse").open("wb") as sparse:
        sparse.seek(1 << 30)
        sparse.write(b"end")
    snapshot = snapshot_of(node)
    fill(data / "a/b", ["plan.txt", "other"], "new")
    client = node.client()

    held = open_file(client, r"a\b\plan.txt", **PLAIN)
    for name in ("plan (restored).txt", "plan (restored 2).txt"):
        assert name in restore(node, snapshot, r"a\b\plan.txt", "--beside")
        assert read(client, rf"a\b\{name.upper()}") == b"old"
    held.close()
    assert replaced(node) == []
    restore(node, snapshot, "a/b/plan.txt")
    assert [read(client, rf"a\b\{name}") for name in ("plan.txt", "other")] == [b"old", b"new"]

    run("rm", "-r", data / "a")
    restore(node, snapshot, "a/b/sparse")
    assert os.listdir(data / "a/b") == ["sparse"] and os.getxattr(data / "a", "user.tag") == b"kept"
    assert (data / "a/b/sparse").stat().st_blocks < 100 and (data / "a/b/sparse").stat().st_size == (1 << 30) + 3
    restore(node, snapshot, "--beside")
    assert read(client, r"Restored\a\b\other") == b"old" and not (data / "Restored/.holdfast").exists()
    assert_refused(node, snapshot, "a/never", cause='has no "data/a/never"')
    assert_refused(node, snapshot, ".holdfast", cause="belongs to the server")
    too_old = node.attempt("restore", "data", "a", "--ago", "1d", "--yes")
    assert too_old.returncode == 1 and snapshot in too_old.stdout
    assert "--yes" in node.attempt("restore", "data", "a", "--snapshot", snapshot).stdout


def test_an_open_beneath_refuses_the_restore_and_watches_see_the_next_one(node):
    fill(node.volume / "data/folder/deep", ["file"], "old")
    snapshot = snapshot_of(node)
    away = node.client()
    open_file(away, r"folder\deep\file").write(0, b"new")
    assert_refused(node, snapshot, "folder", cause=f"data/folder/deep/file ({USER})")
    away.drop()
    until("the open is disconnected", lambda: json.loads(node.command("session", "list", "--json")) == [])
    message = assert_refused(node, snapshot, cause=f"data/folder/deep/file ({USER}, disconnected)")
    node.command("file", "close", message.splitlines()[1].split()[0])

    watch = TreeWatch(node.client())
    caching = node.client()
    root = caching.open("", options=DIRECTORY["options"], access=READING["access"], persistent=False, lease=3)
    assert root.lease_state() == 3
    restore(node, snapshot, "folder")
    changes = watch.changes()
    expected = [(FileAction.FILE_ACTION_REMOVED, "folder"), (FileAction.FILE_ACTION_ADDED, "folder")]
    assert [next(changes), next(changes)] == expected
    assert caching.breaks.get(timeout=PATIENCE_SECONDS)[2] == 0


@pytest.mark.slow
def test_home_directories_and_nested_shares_keep_their_connections(node):
    data = node.volume / "data"
    node.command("share", "add", "homes", "--path", "data/homes", "--create-directory", "--home-directories")
    inner = ("--path", "data/x/inner", "--create-directory", "--size-limit", "30MiB")
    (data / "x").mkdir()
    node.command("share", "add", "inner", *inner)
    home, nested = node.client("homes"), node.client("inner")
    directories = (data, data / "homes" / USER, data / "homes/other", data / "x/inner")
    for directory in directories:
        fill(directory, ["file"], "old")
    expected = contents(data)
    snapshot = snapshot_of(node)
    for directory in directories:
        fill(directory, ["file", "note"], "new")

    restore(node, snapshot, "--user", USER.upper(), share="homes")
    assert read(home, "file") == b"old" and (data / "homes/other/file").read_text() == "new"
    refused(lambda: read(home, "NOTE"), STATUS_OBJECT_NAME_NOT_FOUND)
    before = contents(data)
    restore(node, snapshot)
    assert contents(data) == expected and [read(home, "file"), read(nested, "file")] == [b"old", b"old"]
    undo(node)
    assert contents(data) == before and read(nested, "NOTE") == b"new"

    run("btrfs", "subvolume", "delete", data / "x/inner")
    restore(node, snapshot, share="inner")
    assert read(node.client("inner"), "file") == b"old" and limit_of(data / "x/inner") == 30 << 20


@pytest.mark.slow
def test_restored_files_join_the_project_of_their_share_and_replaced_ones_leave_it(new_loop_node):
    def projects(top):
        return {line.split()[0] for line in run("lsattr", "-Rp", top).splitlines() if line.strip()[:1].isdigit()}

    node = create_on_xfs(new_loop_node("xfs"), *IN_SUBVOLUME)
    data = node.volume / "data"
    fill(data / "folder/deep", ["file"], "old")
    (project,) = projects(data)
    snapshot = snapshot_of(node)
    for path in (["folder"], []):
        restore(node, snapshot, *path)
        assert project != "0" and projects(data) == {project} and projects(node.volume / ".holdfast/restores") == {"0"}


@pytest.mark.slow
@pytest.mark.parametrize("layout", ["btrfs", "xfs", "btrfs-volume"])
def test_a_share_at_its_limit_restores_and_the_replaced_files_do_not_count(new_loop_node, layout):
    node = new_loop_node(layout.removesuffix("-volume"), 1 << 30)
    if layout == "xfs" and not has_xfs_quotas():
        pytest.skip("this kernel's XFS has no quotas")
    options = (*IN_SUBVOLUME[: 0 if layout == "btrfs-volume" else 3], "--size-limit", "40MiB")
    create_on_xfs(node, *options) if layout == "xfs" else node.create_with_share(*options)
    data = node.volume if layout == "btrfs-volume" else node.volume / "data"
    (data / "folder").mkdir()
    old = os.urandom(20 << 20)
    (data / "folder/file").write_bytes(old)
    snapshot = snapshot_of(node)
    (data / "folder/file").unlink()
    for path in (["folder"], []):
        os.sync()
        with pytest.raises(OSError, match="quota|No space"), (data / "folder/full").open("wb", buffering=0) as full:
            for _ in range(1000):
                full.write(os.urandom(1 << 16))
        restore(node, snapshot, *path)
        assert contents(data / "folder") == {"file": old} and limit_of(data) == 40 << 20
        (data / "folder/more").write_bytes(os.urandom(10 << 20))
    assert replaced(node)[0]["bytes"] > 30 << 20


@pytest.mark.slow
def test_a_thousand_files_are_restored_while_a_client_works_beside_them(node):
    folder = node.volume / "data/folder"
    fill(folder, range(1000), "old" * 3000)
    snapshot_of(node)
    fill(folder, range(500, 1500), "new" * 3000)
    time.sleep(2)
    client, delays, is_over = node.client(), [], threading.Event()
    log = open_file(client, "log")

    def work():
        while not is_over.is_set():
            started = time.monotonic()
            log.write(len(delays), b"x")
            open_file(client, f"beside{len(delays)}", **PLAIN).close()
            delays.append(time.monotonic() - started)

    worker = threading.Thread(target=work)
    worker.start()
    try:
        until("the client works", lambda: len(delays) > 20)
        started = time.monotonic()
        node.command("restore", "data", "folder", "--ago", "1s", "--yes")
        print(f"restored in {time.monotonic() - started:.2f} s; the client's slowest round took {max(delays):.2f} s")
        assert worker.is_alive(), "the client has got an error"
    finally:
        is_over.set()
        worker.join()
    assert contents(folder) == {str(number): b"old" * 3000 for number in range(1000)}
    assert log.read(0, len(delays)) == b"x" * len(delays) and client.breaks.empty()
    assert len(list_directory(client.open("", **DIRECTORY))) == len(delays) + 2


@pytest.mark.slow
def test_replaced_files_expire_after_seven_counted_days_whatever_the_clock_says(node):
    fill(node.volume / "data", ["a", "b"], "old")
    snapshot = snapshot_of(node)
    for name in ("a", "b"):
        restore(node, snapshot, name)
    node.command("replaced", "delete", replaced(node)[0]["name"], "--yes")
    assert ".holdfast/restores" not in run("find", node.volume / "data")
    record = node.volume / ".holdfast/restores" / replaced(node)[0]["name"] / "record"
    node.cluster.start_service(NODE, "maintenance", "maintenance", "serve", "--state-directory", node.directory / "s")
    # As if the clock had been ten years behind or ahead at the last count.
    for days_left, years in zip(range(6, -1, -1), (-10, 10, -10, -10, -10, -10, 10), strict=True):
        fields = json.loads(record.read_text())
        fields["counted_at"]["secs"] += years * 365 * 86_400
        record.with_suffix(".test").write_text(json.dumps(fields))
        record.with_suffix(".test").rename(record)
        expected = [days_left] if days_left else []
        until("a day is counted", lambda days=expected: [files["days_left"] for files in replaced(node)] == days)
    until("the files are deleted", lambda: not record.parent.exists())
    assert "a clock is or was wrong" in node.cluster.log(NODE, "maintenance").read_text()
