"""Which sessions are encrypted, and what the network sees of them."""

import subprocess
import uuid

import pytest
from smbprotocol.connection import Connection, Dialects
from smbprotocol.exceptions import AccessDenied
from smbprotocol.session import Session
from smbprotocol.tree import TreeConnect

from .cluster import Cluster
from .processes import run, spawn
from .share_clients import PASSWORD, SHARE, USER
from .waiting import until

CONTENT = b"the salaries of the board"


@pytest.fixture
def node(new_cluster) -> Cluster:
    cluster = new_cluster(nodes=(1,))
    cluster.create()
    cluster.add_share("--path", "files", "--create-directory")
    return cluster


def is_readable_in_a_capture(cluster: Cluster, *options: str) -> bool:
    """smbclient writes a file and reads it back. Its name and its content must be equally visible."""
    source, copy, capture = (cluster.directory / name for name in ("source", "copy", "capture"))
    source.write_bytes(CONTENT)
    address, port = cluster.hosts.address(1), cluster.hosts.smb_port
    words = ["tcpdump", "-i", "lo", "-Z", "root", "--immediate-mode", "-U", "-w", capture]
    tcpdump = spawn(cluster.exits, [*words, f"host {address} and port {port}"], stderr=subprocess.PIPE)
    assert b"listening" in tcpdump.stderr.readline()
    run(*cluster.smbclient(1, f"put {source} salaries; get salaries {copy}"), *options)
    assert copy.read_bytes() == CONTENT
    finish = ["tcpdump", "-n", "-r", capture, "tcp[tcpflags] & (tcp-fin | tcp-rst) != 0"]
    until("the capture has the end of the connection", lambda: subprocess.run(finish, capture_output=True).stdout)
    tcpdump.terminate()
    tcpdump.wait()
    packets = capture.read_bytes()
    assert b"NTLMSSP" in packets, "the capture lacks the logon"
    assert (CONTENT in packets) == ("salaries".encode("utf-16-le") in packets)
    return CONTENT in packets


@pytest.mark.root
def test_a_capture_has_file_content_only_if_the_administrator_chooses_that(node):
    assert not is_readable_in_a_capture(node)
    assert not is_readable_in_a_capture(node, "--max-protocol=SMB3_00", "--client-protection=sign")
    node.administer(1, "cluster", "set", "--encryption", "marked-shares")
    assert is_readable_in_a_capture(node)
    node.administer(1, "cluster", "set", "--encryption", "per-share")
    assert not is_readable_in_a_capture(node)


def test_a_client_without_a_cipher_gets_only_ordinary_shares(node):
    node.administer(1, "share", "add", "vault", "--path", "vault", "--create-directory", "--encrypt")
    connection = Connection(uuid.uuid4(), node.hosts.address(1), node.hosts.smb_port)
    connection.connect(Dialects.SMB_2_1_0)
    node.exits.callback(connection.disconnect, close=False)
    session = Session(connection, USER, PASSWORD, require_encryption=False)
    session.connect()
    TreeConnect(session, rf"\\server\{SHARE}").connect()
    with pytest.raises(AccessDenied):
        TreeConnect(session, r"\\server\vault").connect()


def test_a_settings_file_of_the_former_default_gives_the_new_one_and_a_signed_session_goes_on(node):
    node.administer(1, "cluster", "set", "--encryption", "marked-shares")
    client = node.client(1)
    handle = client.open("file")
    exported, old = node.directory / "exported.toml", node.directory / "old.toml"
    node.administer(1, "cluster", "export", exported)
    old.write_text(exported.read_text().replace("encrypt_marked_shares_only = true\n", ""))
    old.chmod(0o600)

    node.administer(1, "apply", old, "--yes")
    assert node.status(1)["encryption"] == "desired"
    handle.write(0, b"signed")
    assert not client.session.encrypt_data
    client.connect(node.hosts.address(1))
    handle.reconnect()
    assert client.session.encrypt_data and handle.read(0, 6) == b"signed"

    node.administer(1, "apply", exported, "--yes")
    assert node.status(1)["encryption"] == "marked-shares"
