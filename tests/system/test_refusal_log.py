"""The log says why a client is refused."""

import uuid

import pytest
from smbprotocol.connection import Connection, Dialects
from smbprotocol.exceptions import AccessDenied
from smbprotocol.session import Session
from smbprotocol.tree import TreeConnect

from .share_clients import PASSWORD, SHARE, USER


def test_a_client_that_cannot_encrypt_is_named(new_cluster):
    cluster = new_cluster(nodes=(1,))
    cluster.create()
    cluster.add_share()
    cluster.administer(1, "share", "set", SHARE, "--encrypt")
    connection = Connection(uuid.uuid4(), cluster.hosts.address(1), cluster.hosts.smb_port)
    connection.connect(Dialects.SMB_2_1_0)
    session = Session(connection, USER, PASSWORD, require_encryption=False)
    session.connect()
    with pytest.raises(AccessDenied):
        TreeConnect(session, rf"\\server\{SHARE}").connect()
    connection.disconnect()
    (line,) = (line for line in cluster.log(1).read_text().splitlines() if "the share demands encryption" in line)
    assert f"user={USER} share={SHARE}" in line
