"""`holdfast snapshot restore` refuses what it could not finish, before it removes a file."""

import contextlib
import os
import resource
import stat

import pytest

from .loop_node import IN_SUBVOLUME
from .processes import run

pytestmark = pytest.mark.root


@pytest.fixture
def node(new_loop_node):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    node.command("share", "deny", "data", "Everyone")
    for number in range(40):
        (node.volume / f"data/{number}").write_text("old")
    return node


def nest(directory, name, depth):
    """Works by descriptors, so the path may be longer than PATH_MAX."""
    parent = os.open(directory, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir(name, dir_fd=parent)
        child = os.open(name, os.O_RDONLY, dir_fd=parent)
        os.close(parent)
        parent = child
    os.close(parent)


def take_snapshot(node):
    snapshot = node.command("snapshot", "create").strip()
    (node.volume / "data/0").write_text("new")
    return snapshot


def assert_refused(node, snapshot, *phrases):
    def listing():
        return run("find", node.volume / "data", "-printf", "%i %s %P\\n")

    before = listing()
    refusal = node.attempt("snapshot", "restore", snapshot, "data", "--yes")
    assert listing() == before, "files have changed"
    assert refusal.returncode == 1 and "no file was changed" in refusal.stdout, refusal.stdout
    assert all(phrase in refusal.stdout for phrase in phrases), refusal.stdout


def assert_restored(node, snapshot, **options):
    node.command("snapshot", "restore", snapshot, "data", "--yes", **options)
    assert [(node.volume / f"data/{number}").read_text() for number in range(40)] == ["old"] * 40


@contextlib.contextmanager
def long_path(data):
    nest(data, "x" * 250, 17)
    yield "more than 4095 bytes"
    run("rm", "-r", data / ("x" * 250))


@contextlib.contextmanager
def read_only_subvolume(data):
    run("btrfs", "subvolume", "create", data / "sealed")
    (data / "sealed/file").touch()
    run("btrfs", "property", "set", data / "sealed", "ro", "true")
    yield "sealed is read-only"
    run("btrfs", "property", "set", data / "sealed", "ro", "false")


@contextlib.contextmanager
def immutable_file(data):
    run("chattr", "+i", data / "39")
    yield "39 is immutable"
    run("chattr", "-ia", data / "39")


@contextlib.contextmanager
def mounted_file(data):
    run("mount", "--bind", data / "38", data / "39")
    yield "39 is a mount point"
    run("umount", data / "39")


@contextlib.contextmanager
def mount_over_files(data):
    run("mount", "-t", "tmpfs", "none", data / "directory")
    (data / "directory/file").write_text("in no snapshot")
    yield "directory is a mount point"
    run("umount", data / "directory")


@contextlib.contextmanager
def subvolume_in_place_of_a_file(data):
    (data / "39").unlink()
    (data / "39").mkdir()
    run("btrfs", "subvolume", "create", data / "39/nested")
    yield "39 is a file in the snapshot"
    (data / "39").rename(data / "renamed")


@contextlib.contextmanager
def subvolume_between_hard_links(data):
    run("rm", "-r", data / "directory")
    run("btrfs", "subvolume", "create", data / "directory")
    yield "is a hard link"
    (data / "directory").rename(data / "renamed")


@contextlib.contextmanager
def device_file(data):
    os.mknod(data / "null", stat.S_IFCHR, os.makedev(1, 3))
    yield "null is a device file"
    (data / "null").unlink()


@contextlib.contextmanager
def too_many_attributes(data):
    (data / "streams").touch()
    for number in range(300):
        os.setxattr(data / "streams", f"user.{number:0240}", b"")
    yield "streams cannot be read"
    (data / "streams").unlink()


@pytest.mark.parametrize(
    "obstacle",
    [
        long_path,
        read_only_subvolume,
        immutable_file,
        mounted_file,
        mount_over_files,
        subvolume_in_place_of_a_file,
        subvolume_between_hard_links,
    ],
)
def test_an_obstacle_in_the_share_is_named_and_its_remedy_works(node, obstacle):
    data = node.volume / "data"
    (data / "directory").mkdir()
    os.link(data / "1", data / "directory/file")
    snapshot = take_snapshot(node)
    with obstacle(data) as cause:
        assert_refused(node, snapshot, cause)
    assert_restored(node, snapshot)


@pytest.mark.parametrize("obstacle", [long_path, device_file, too_many_attributes])
def test_a_snapshot_that_cannot_be_copied_is_refused(node, obstacle):
    with obstacle(node.volume / "data") as cause:
        snapshot = take_snapshot(node)
    assert_refused(node, snapshot, cause, "Choose a snapshot without it")


def test_a_snapshot_beyond_the_size_limit_is_refused(node):
    large = node.volume / "data/large"
    large.write_bytes(os.urandom(40 << 20))
    snapshot = take_snapshot(node)
    large.unlink()
    node.command("share", "set", "data", "--size-limit", "20MiB")
    assert_refused(node, snapshot, "--size-limit")
    node.command("share", "set", "data", "--size-limit", "50MiB")
    assert_restored(node, snapshot)


def test_a_copy_that_shares_no_blocks_needs_free_space(node):
    disk, filler = node.volume / "data/disk", node.volume / "filler"
    disk.touch()
    run("chattr", "+C", disk)
    disk.write_bytes(os.urandom(80 << 20))
    snapshot = take_snapshot(node)
    space = os.statvfs(node.volume)
    run("fallocate", "--length", space.f_bavail * space.f_frsize - (30 << 20), filler)
    assert_refused(node, snapshot, "the copy needs 80")


def test_the_deepest_tree_that_a_path_can_name_is_restored(node):
    def limit_descriptors():
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))

    data = node.volume / "data"
    depth = (4095 - len(str(data))) // 2
    nest(data, "d", depth)
    assert_restored(node, take_snapshot(node), preexec_fn=limit_descriptors)
    assert os.path.isdir(str(data) + "/d" * depth)
