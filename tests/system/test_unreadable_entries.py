"""One entry whose metadata cannot be read never hides another, and never passes for a missing one."""

import contextlib
import os
import time

import pytest
from smbprotocol.exceptions import SMBResponseException
from smbprotocol.file_info import FileInformationClass
from smbprotocol.open import CreateDisposition, CreateOptions

from .file_changes import DISPOSITION, EXTENDED_ATTRIBUTES, PLAIN, STATUS_NO_MORE_FILES, query_info, set_info
from .loop_node import IMAGE_BYTES
from .processes import run
from .test_dead_file_systems import STATUS_UNEXPECTED_IO_ERROR, assert_no_answer, shut_down
from .waiting import PATIENCE_SECONDS

pytestmark = pytest.mark.root

STATUS_DISK_FULL = 0xC000007F
DIRECTORY = 0x10
ALL_INFORMATION = 18
NEIGHBOURS = {"a": False, "z": False}


@pytest.fixture
def node(new_loop_node):
    node = new_loop_node("xfs").create_with_share()
    (node.volume / "d").mkdir()
    for name in NEIGHBOURS:
        (node.volume / "d" / name).touch()
    return node


@contextlib.contextmanager
def connected(node, share="data"):
    client = node.client(share)
    try:
        yield client
    finally:
        client.drop()


def open_existing(client, name):
    return client.open(name, disposition=CreateDisposition.FILE_OPEN, options=0, **PLAIN)


def read_listing(directory, pattern="*"):
    """Whether each name is a directory."""
    found = {}
    while True:
        try:
            entries = directory.open.query_directory(pattern, FileInformationClass.FILE_ID_BOTH_DIRECTORY_INFORMATION)
        except SMBResponseException as error:
            if error.status != STATUS_NO_MORE_FILES:
                raise
            return {name: kind for name, kind in found.items() if name not in (".", "..")}
        for entry in entries:
            found[entry["file_name"].get_value().decode("utf-16-le")] = entry["file_attributes"].has_flag(DIRECTORY)


def listing(client, name="d", pattern="*"):
    directory = client.open(name, options=CreateOptions.FILE_DIRECTORY_FILE, **PLAIN)
    try:
        return read_listing(directory, pattern)
    finally:
        directory.close()


def status_of(request):
    with pytest.raises(SMBResponseException) as failure:
        request()
    return failure.value.status


def assert_reported(node, path):
    assert f"cannot read /{path}" in node.attempt("status").stdout
    check = node.attempt("status", "--check")
    assert check.returncode == 1 and f"/{path}" in check.stdout
    assert node.log.read_text().count(f'path="{path}"') == 1


def assert_listed_as_unreadable(node, is_directory):
    node.command("share", "add", "hiding", "--path", "d", "--hide-unreadable")
    with connected(node) as client:
        assert listing(client) == NEIGHBOURS | {"m": is_directory}
        for name in ("m", "M"):
            assert listing(client, pattern=name) == {"m": is_directory}
            assert status_of(lambda name=name: open_existing(client, f"d\\{name}")) == STATUS_UNEXPECTED_IO_ERROR
        if is_directory:
            assert status_of(lambda: open_existing(client, "d\\m\\below")) == STATUS_UNEXPECTED_IO_ERROR
    with connected(node, "hiding") as client:
        assert listing(client, "") == NEIGHBOURS
    assert_reported(node, "d/m")


@pytest.mark.parametrize("is_directory", [False, True])
@pytest.mark.parametrize("damage", ["write -c core.size 12345", "write -d core.mode 0"], ids=["checksum", "freed"])
def test_a_damaged_inode_is_listed_with_its_kind(node, damage, is_directory):
    path = node.volume / "d/m"
    path.mkdir() if is_directory else path.touch()
    inode = path.stat().st_ino
    node.stop_and_unmount()
    run("xfs_db", "-x", "-c", f"inode {inode}", "-c", damage, node.image)
    node.mount()
    node.start()
    assert_listed_as_unreadable(node, is_directory)


def mount_dead_xfs(node, path):
    image = node.directory / "below"
    with image.open("wb") as file:
        file.truncate(IMAGE_BYTES)
    run("mkfs.xfs", "-q", image)
    run("mount", "-o", "loop", image, path)
    image.unlink()
    shut_down(path)


def mount_fuse_without_daemon(_node, path):
    with open("/dev/fuse", "r+b", buffering=0) as device:
        options = f"fd={device.fileno()},rootmode=40000,user_id=0,group_id=0"
        run("mount", "--internal-only", "-t", "fuse", "-o", options, "gone", path, pass_fds=[device.fileno()])


@pytest.mark.parametrize("mount", [mount_dead_xfs, mount_fuse_without_daemon])
def test_a_dead_mount_below_the_volume_is_reported_until_it_is_gone(node, mount):
    path = node.volume / "d/m"
    path.mkdir()
    mount(node, path)
    try:
        assert_listed_as_unreadable(node, is_directory=True)
    finally:
        run("umount", "--lazy", path)
    deadline = time.monotonic() + PATIENCE_SECONDS
    while "cannot read" in node.attempt("status").stdout:
        assert time.monotonic() < deadline
        time.sleep(0.5)


def test_a_dead_volume_gives_no_listing(node):
    with connected(node) as client:
        directory = open_existing(client, "d")
        directory.open.query_directory("*", FileInformationClass.FILE_NAMES_INFORMATION, max_output=40)
        shut_down(node.volume)
        assert_no_answer(lambda: read_listing(directory))


def long_name(number):
    return f"{number:04}" + "s" * 200


def add_streams_on_the_host(path, count):
    for number in range(count):
        os.setxattr(path, f"user.DosStream.{long_name(number)}:$DATA", b"\0")


def test_streams_and_attributes_are_refused_while_linux_can_still_list_them(node):
    add_streams_on_the_host(node.volume / "d/a", 265)

    def add_streams():
        for number in range(265, 300):
            client.open(f"d\\a:{long_name(number)}", **PLAIN).close()

    def add_attribute():
        name = b"e" * 240
        set_info(open_existing(client, "d\\a"), EXTENDED_ATTRIBUTES, bytes([0] * 5 + [240, 1, 0]) + name + b"\0x")

    with connected(node) as client:
        assert status_of(add_streams) == STATUS_DISK_FULL
        status_of(add_attribute)
        assert len(os.listxattr(node.volume / "d/a")) > 265
        assert listing(client) == NEIGHBOURS


def test_a_file_with_too_many_streams_is_listed_and_can_be_deleted(node):
    path = node.volume / "d/m"
    path.write_bytes(b"data")
    add_streams_on_the_host(path, 300)
    add_streams_on_the_host(path.parent, 300)
    with connected(node) as client:
        assert listing(client) == NEIGHBOURS | {"m": False}
        assert "cannot read /d/m" in node.attempt("status").stdout
        file = open_existing(client, "d\\m")
        assert file.read(0, 4) == b"data"
        query_info(file, 1, ALL_INFORMATION)
        set_info(file, DISPOSITION, b"\1")
        file.close()
    assert not path.exists()
