"""Whatever is in a share or its snapshot, a restore succeeds, or names the cause and leaves everything as it was."""

import contextlib
import os
import resource
import stat
import struct

import pytest
from smbprotocol.ioctl import SMB2IOCTLRequest

from .file_changes import create_old_file, exchange, open_file
from .loop_node import IN_SUBVOLUME
from .processes import run
from .restores import DIRECTORY, assert_refused, contents, fill, leftovers, replaced, restore, snapshot_of, undo

pytestmark = pytest.mark.root


@pytest.fixture
def node(new_loop_node):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    fill(node.volume / "data", range(40), "old")
    return node


def nest(directory, name, depth):
    """Works by descriptors, so the path may be longer than PATH_MAX."""
    parent = os.open(directory, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir(name, dir_fd=parent)
        child = os.open(name, os.O_RDONLY, dir_fd=parent)
        os.close(parent)
        parent = child
    with open(os.open("leaf", os.O_WRONLY | os.O_CREAT, dir_fd=parent), "w") as leaf:
        leaf.write(name)
    os.close(parent)


def take_snapshot(node):
    snapshot = snapshot_of(node)
    (node.volume / "data/0").write_text("new")
    return snapshot


def assert_restored(node, snapshot, **options):
    output = restore(node, snapshot, **options)
    assert [(node.volume / f"data/{number}").read_text() for number in range(39)] == ["old"] * 39
    return output


def test_paths_of_any_length_and_depth_are_restored_kept_and_deleted(node):
    def limit_descriptors():
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))

    data = node.volume / "data"
    nest(data, "x" * 255, 400)
    nest(data, "d", 1500)
    expected = contents(data)
    snapshot = take_snapshot(node)
    nest(data, "y" * 250, 17)
    damaged = contents(data)
    node.command("share", "deny", "data", "Everyone")
    node.command("snapshot", "restore", snapshot, "data", "--yes", preexec_fn=limit_descriptors)
    assert contents(data) == expected
    undo(node)
    assert contents(data) == damaged
    restore(node, snapshot, "/".join(["x" * 255] * 200))
    for files in replaced(node):
        node.command("replaced", "delete", files["name"], "--yes")
    assert os.listdir(node.volume / ".holdfast/restores") == ["lock"]


@contextlib.contextmanager
def read_only_subvolume(data):
    run("btrfs", "subvolume", "create", data / "sealed")
    (data / "sealed/file").touch()
    run("btrfs", "property", "set", data / "sealed", "ro", "true")
    yield '"data/sealed" stays as it is'
    assert (data / "sealed/file").exists()


@contextlib.contextmanager
def mounted_file(data):
    run("mount", "--bind", data / "38", data / "39")
    yield '"data/39" stays as it is'
    run("umount", data / "39")


@contextlib.contextmanager
def mount_over_files(data):
    run("mount", "-t", "tmpfs", "none", data / "directory")
    (data / "directory/file").write_text("in no snapshot")
    yield '"data/directory" stays as it is'
    assert (data / "directory/file").read_text() == "in no snapshot"
    run("umount", data / "directory")


@contextlib.contextmanager
def subvolume_between_hard_links(data):
    run("rm", "-r", data / "directory")
    run("btrfs", "subvolume", "create", data / "directory")
    yield "is no hard link any more"
    assert (data / "directory/file").read_text() == "old" and (data / "directory").stat().st_ino == 256


@contextlib.contextmanager
def immutable_file_in_a_directory(data):
    run("chattr", "+i", data / "directory/own")
    yield "Restored"


@pytest.mark.slow
@pytest.mark.parametrize(
    "oddity",
    [read_only_subvolume, mounted_file, mount_over_files, subvolume_between_hard_links, immutable_file_in_a_directory],
)
def test_what_cannot_be_restored_exactly_is_named_and_the_rest_is_restored(node, oddity):
    data = node.volume / "data"
    fill(data / "directory", ["own"], "old")
    os.link(data / "1", data / "directory/file")
    os.mknod(data / "null", stat.S_IFCHR, os.makedev(1, 3))
    snapshot = take_snapshot(node)
    with oddity(data) as message:
        output = assert_restored(node, snapshot)
        assert message in output and '"data/null" is left out' in output and leftovers(node) == []


@contextlib.contextmanager
def immutable_file(data):
    run("chattr", "+i", data / "20")
    yield '"data/20" on the volume: Operation not permitted'
    run("chattr", "-ia", data / "20")


@contextlib.contextmanager
def subvolume_in_place_of_a_file(data):
    (data / "39").unlink()
    (data / "39").mkdir()
    run("btrfs", "subvolume", "create", data / "39/nested")
    yield '"data/39" was a file'
    (data / "39").rename(data / "renamed")


@pytest.mark.parametrize(
    "obstacle", [immutable_file, pytest.param(subvolume_in_place_of_a_file, marks=pytest.mark.slow)]
)
def test_an_obstacle_in_the_share_is_named_and_its_remedy_works(node, obstacle):
    create_old_file(node.client(), "with streams")
    snapshot = take_snapshot(node)
    with obstacle(node.volume / "data") as cause:
        assert_refused(node, snapshot, cause=cause)
    assert_restored(node, snapshot)


@pytest.mark.slow
def test_a_snapshot_that_cannot_be_read_is_refused(node):
    (node.volume / "data/streams").touch()
    for number in range(300):
        os.setxattr(node.volume / "data/streams", f"user.{number:0240}", b"")
    assert_refused(node, take_snapshot(node), cause="more streams and extended attributes than Linux can list")


@pytest.mark.slow
def test_a_file_without_copy_on_write_is_restored_without_free_space(node):
    disk, filler = node.volume / "data/disk", node.volume / "filler"
    disk.touch()
    run("chattr", "+C", disk)
    disk.write_bytes(content := os.urandom(80 << 20))
    snapshot = take_snapshot(node)
    space = os.statvfs(node.volume)
    run("fallocate", "--length", space.f_bavail * space.f_frsize - (30 << 20), filler)
    assert_restored(node, snapshot)
    assert disk.read_bytes() == content and "C" in run("lsattr", disk).split()[0]


def make_junction(client, name, target):
    """FSCTL_SET_REPARSE_POINT with IO_REPARSE_TAG_MOUNT_POINT."""
    path = f"\\??\\{target}".encode("utf-16-le")
    data = struct.pack("<4H", 0, len(path), len(path) + 2, 0) + path + bytes(4)
    handle = open_file(client, name, **DIRECTORY)
    request = SMB2IOCTLRequest()
    request["ctl_code"], request["file_id"], request["flags"] = 0x900A4, handle.open.file_id, 1
    request["buffer"] = struct.pack("<IH2x", 0xA0000003, len(data)) + data
    exchange(handle, request)
    handle.close()


def test_a_restore_follows_no_link(node):
    data, outside = node.volume / "data", node.volume / "outside"
    fill(outside, ["file"], "secret")
    for name in ("symbolic", "junction"):
        fill(data / name, ["file"], "old")
    (data / "was a link").symlink_to(outside)
    snapshot = snapshot_of(node)
    run("rm", "-r", data / "symbolic", data / "junction", data / "was a link")
    (data / "symbolic").symlink_to(outside)
    make_junction(node.client(), "junction", "C:\\outside")
    for name in ("symbolic", "junction", "was a link"):
        assert_refused(node, snapshot, f"{name}/file", cause="a restore follows no link")
        restore(node, snapshot, name)
    assert contents(outside) == {"file": b"secret"} and os.readlink(data / "was a link") == str(outside)
    assert not (data / "symbolic").is_symlink() and contents(data / "symbolic") == {"file": b"old"}
