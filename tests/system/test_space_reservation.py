"""Space that clients reserve and release, on real file systems."""

import struct

import pytest
from holdclient import Client, refused

from .file_changes import END_OF_FILE, set_info
from .loop_node import loop_node

pytestmark = pytest.mark.root

ALLOCATION = 19
STATUS_DISK_FULL = 0xC000007F
MIB = 1 << 20


@pytest.fixture
def node(program, tmp_path_factory, file_system):
    with loop_node(program, tmp_path_factory.mktemp("fs"), file_system, image_bytes=600 * MIB) as node:
        yield node


@pytest.fixture
def handle(node):
    client = node.connect(Client("jane", "secret", "data", node.port))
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
