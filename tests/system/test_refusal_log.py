"""The log says why a client is refused."""

import uuid
from pathlib import Path

import pytest
from smbprotocol.connection import Connection, Dialects
from smbprotocol.exceptions import AccessDenied
from smbprotocol.session import Session
from smbprotocol.tree import TreeConnect

from .dev.control import dev_cluster
from .loop_node import run


def test_a_client_that_cannot_encrypt_is_named(program, tmp_path):
    with dev_cluster(program, tmp_path, "--nodes", "1") as cluster:
        info = cluster.info
        (node,) = info["nodes"]
        run(program, "share", "set", info["share"], "--encrypt", "--node-dir", node["directory"])
        connection = Connection(uuid.uuid4(), node["address"], node["port"])
        connection.connect(Dialects.SMB_2_1_0)
        session = Session(connection, info["user"], info["password"], require_encryption=False)
        session.connect()
        with pytest.raises(AccessDenied):
            TreeConnect(session, rf"\\server\{info['share']}").connect()
        connection.disconnect()
        log = Path(node["directory"], "log")
        (line,) = (line for line in log.read_text().splitlines() if "the share demands encryption" in line)
        assert f"user={info['user']} share={info['share']}" in line
