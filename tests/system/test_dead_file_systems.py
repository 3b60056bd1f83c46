"""A real XFS, ext4 or btrfs fails under a node. Clients get no answer from it, and keep their persistent handles."""

import errno
import fcntl
import os
import struct
import subprocess

import pytest
from smbprotocol.exceptions import SMBException, SMBResponseException

from .processes import run

pytestmark = pytest.mark.root

FS_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2
STATUS_UNEXPECTED_IO_ERROR = 0xC00000E9


@pytest.fixture
def node(new_loop_node, file_system):
    return new_loop_node(file_system).create_with_share()


@pytest.fixture
def handle(node):
    client = node.client()
    handle = client.open("file")
    assert handle.is_persistent()
    handle.write(0, b"acknowledged")
    yield handle
    client.drop()


def shut_down(volume):
    root = os.open(volume, os.O_RDONLY)
    try:
        fcntl.ioctl(root, FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
    except OSError as error:
        if error.errno != errno.ENOTTY:
            raise
        pytest.skip("this kernel cannot shut such a file system down")
    finally:
        os.close(root)


def abort(volume):
    run("mount", "-o", "remount,abort", volume)


def fail_journal(volume):
    """Takes the disk away under a transaction. ext4 does not notice that until it begins the next one."""
    device = run("findmnt", "--noheadings", "--output", "SOURCE", volume).strip()
    (volume / "uncommitted").mkdir()
    os.truncate(volume.with_name("image"), 4096)
    run("losetup", "--set-capacity", device)
    # This commits the transaction. Whether it reports the failure depends on the kernel.
    subprocess.run(["sync", "--file-system", volume], capture_output=True)


def assert_no_answer(request):
    with pytest.raises((SMBException, OSError)) as failure:
        request()
    assert not isinstance(failure.value, SMBResponseException), "the client has got an error status"


def assert_handle_returns(node, handle):
    node.stop_and_unmount()
    node.mount()
    node.start()
    handle.reconnect(node.connect(handle.client))
    assert handle.read(0, 12) == b"acknowledged"


REQUESTS = {
    "read": lambda handle: handle.read(0, 12),
    "write": lambda handle: handle.write(12, b"more"),
    "create": lambda handle: handle.client.open("new"),
    "close": lambda handle: handle.open.close(get_attributes=True),
}


@pytest.mark.parametrize(
    ("file_system", "fault", "name"),
    [
        ("xfs", shut_down, "read"),
        ("xfs", shut_down, "create"),
        ("xfs", shut_down, "close"),
        ("ext4", shut_down, "read"),
        ("ext4", abort, "write"),
        ("btrfs", shut_down, "create"),
    ],
)
def test_a_dead_file_system_gives_no_answer_and_costs_no_handle(node, handle, fault, name):
    fault(node.volume)
    assert_no_answer(lambda: REQUESTS[name](handle))
    assert_handle_returns(node, handle)


@pytest.mark.parametrize(
    ("file_system", "fault"), [("xfs", shut_down), ("ext4", abort), ("ext4", fail_journal), ("btrfs", shut_down)]
)
def test_a_sync_that_returns_0_on_a_dead_file_system_is_not_acknowledged(node, handle, fault):
    with node.injected("fsync,fdatasync", "retval=0", node.volume / "file"):
        handle.open.flush()
        fault(node.volume)
        assert_no_answer(handle.open.flush)


@pytest.mark.parametrize("file_system", ["ext4"])
def test_an_error_of_one_file_is_answered(node, handle):
    with node.injected("pread64,preadv2", "error=EIO", node.volume / "file"):
        with pytest.raises(SMBResponseException) as failure:
            handle.read(0, 12)
    assert failure.value.status == STATUS_UNEXPECTED_IO_ERROR
    assert handle.read(0, 12) == b"acknowledged"
