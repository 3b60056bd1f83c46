"""A client that may have used an address which the node lacks gets no multichannel, or a Mac could not reconnect."""

import socket
import struct

import pytest

from .dev.control import dev_cluster
from .loop_node import NODE
from .waiting import PATIENCE_SECONDS

MULTI_CHANNEL = 0x08
PERSISTENT_HANDLES = 0x10


def offers_multichannel(address, port):
    """Sends a NEGOTIATE for SMB 3.0.2 with all capabilities."""
    header = struct.pack("<4sH8xH48x", b"\xfeSMB", 64, 1)
    request = header + struct.pack("<HHH2xI16s8xH", 36, 1, 1, 0x7F, b"client's own id.", 0x0302)
    with socket.create_connection((address, port), PATIENCE_SECONDS) as connection:
        connection.sendall(struct.pack(">I", len(request)) + request)
        (capabilities,) = struct.unpack_from("<I", connection.makefile("rb").read(96), 92)
    assert capabilities & PERSISTENT_HANDLES
    return bool(capabilities & MULTI_CHANNEL)


@pytest.mark.parametrize("options", [(), ("--listen", "127.0.0.77")], ids=["default", "listen"])
def test_dev_offers_multichannel_only_at_the_addresses_of_its_nodes(program, tmp_path_factory, options):
    with dev_cluster(program, tmp_path_factory.mktemp("dev"), "--nodes", "1", *options) as cluster:
        (node,) = cluster.info["nodes"]
        assert not offers_multichannel(cluster.info["address"], cluster.info["port"])
        assert offers_multichannel(node["address"], node["port"])


@pytest.mark.root
def test_a_node_with_a_public_address_offers_no_multichannel(new_loop_node):
    node = new_loop_node("ext4").create()
    assert offers_multichannel("127.0.0.1", node.port)
    node.cluster.stop(NODE)
    node.config.write_text(node.config.read_text().replace("[smb]", '[smb]\npublic_addresses = ["203.0.113.7"]'))
    node.start()
    assert not offers_multichannel("127.0.0.1", node.port)
