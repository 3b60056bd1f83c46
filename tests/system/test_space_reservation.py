"""Space that clients reserve and release, on real file systems."""

import struct

import pytest
from holdclient import refused
from smbprotocol.ioctl import IOCTLFlags, SMB2IOCTLRequest

from .file_changes import END_OF_FILE, exchange, set_info

pytestmark = pytest.mark.root

ALLOCATION = 19
STATUS_DISK_FULL = 0xC000007F
STATUS_NOT_SUPPORTED = 0xC00000BB
FSCTL_SET_ZERO_DATA = 0x000980C8
MIB = 1 << 20


@pytest.fixture
def node(new_loop_node, file_system):
    return new_loop_node(file_system, 600 * MIB).create_with_share()


@pytest.fixture
def handle(node):
    client = node.client()
    yield client.open("file")
    client.drop()


@pytest.mark.parametrize("file_system", ["xfs", "ext4", "btrfs"])
def test_space_that_a_file_has_already_is_not_demanded_again(node, handle):
    def set_size(information_class, mebibytes):
        set_info(handle, information_class, struct.pack("<Q", mebibytes * MIB))

    set_size(ALLOCATION, 300)
    set_size(ALLOCATION, 310)
    set_size(END_OF_FILE, 300)
    set_size(END_OF_FILE, 320)
    assert refused(lambda: set_size(END_OF_FILE, 700), STATUS_DISK_FULL)
    stat = (node.volume / "file").stat()
    assert stat.st_size == 320 * MIB <= stat.st_blocks * 512


@pytest.mark.parametrize("file_system", ["ext4"])
def test_zeros_are_never_written_in_place_of_a_hole(node, handle):
    """A write would extend a file that another client truncates meanwhile."""
    request = SMB2IOCTLRequest()
    request["ctl_code"], request["flags"] = FSCTL_SET_ZERO_DATA, IOCTLFlags.SMB2_0_IOCTL_IS_FSCTL
    request["file_id"], request["buffer"] = handle.open.file_id, struct.pack("<QQ", 1, 3)
    handle.write(0, b"data")
    with node.injected("fallocate", "error=EOPNOTSUPP", node.volume / "file"):
        assert refused(lambda: exchange(handle, request), STATUS_NOT_SUPPORTED)
    assert handle.read(0, 4) == b"data"
    exchange(handle, request)
    assert handle.read(0, 4) == b"d\0\0a"
