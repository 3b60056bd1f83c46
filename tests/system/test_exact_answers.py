"""Single answers that programs rely on: of watches, replays, hidden names, and opens that a client has forgotten."""

import pytest
import smbprotocol.connection
from holdclient import ALL_CAPABILITIES
from smbprotocol.connection import Capabilities
from smbprotocol.header import Smb2Flags, SMB2HeaderRequest
from smbprotocol.open import CreateDisposition, CreateOptions

from .share_clients import VOLATILE, begin_watch, open_directory
from .waiting import PATIENCE_SECONDS, until

ROUNDS = 10


class ReplayHeader(SMB2HeaderRequest):
    def __init__(self):
        super().__init__()
        self["flags"].set_flag(Smb2Flags.SMB2_FLAGS_REPLAY_OPERATIONS)


@pytest.fixture(scope="module")
def cluster(module_cluster):
    module_cluster.create()
    module_cluster.add_share("--hidden-names", ".*")
    return module_cluster


def create_persistently(client, name):
    return lambda: client.open(name)


def delete_on_close(client, name):
    return client.open(name, options=CreateOptions.FILE_DELETE_ON_CLOSE).close


@pytest.mark.parametrize("prepare", [create_persistently, delete_on_close])
@pytest.mark.parametrize("node", [1, 2])
def test_a_watch_reports_nothing_that_was_answered_before_it(cluster, prepare, node):
    changer = cluster.client(1)
    watcher = changer if node == 1 else cluster.client(node)
    for number in range(ROUNDS):
        top = f"{prepare.__name__}-{node}-{number}"
        directory = open_directory(watcher, top, **VOLATILE)
        prepare(changer, f"{top}\\early")()
        watch = begin_watch(directory)
        watcher.open(f"{top}\\late", **VOLATILE).close()
        changes = watcher.connection.receive(watch, timeout=PATIENCE_SECONDS)["data"].get_value()
        assert "late".encode("utf-16-le") in changes and "early".encode("utf-16-le") not in changes


def test_a_replay_gets_its_persistent_open_on_a_connection_without_that_capability(cluster, monkeypatch):
    first = cluster.client(1)
    handle = first.open("replayed", disposition=CreateDisposition.FILE_CREATE)
    open_id = handle.file_id[:8]
    first.drop()
    capabilities = ALL_CAPABILITIES & ~Capabilities.SMB2_GLOBAL_CAP_PERSISTENT_HANDLES
    handle.client = cluster.client(1, capabilities, guid=first.guid)
    monkeypatch.setattr(smbprotocol.connection, "SMB2HeaderRequest", ReplayHeader)
    assert handle.create().file_id[:8] == open_id and handle.is_persistent()


@pytest.mark.parametrize("disposition", [CreateDisposition.FILE_OVERWRITE, CreateDisposition.FILE_OVERWRITE_IF])
def test_a_file_that_only_its_name_hides_can_be_overwritten(cluster, disposition):
    profile = cluster.volume / f".profile{disposition}"
    profile.write_text("old")
    cluster.client(1).open(profile.name, disposition=disposition, **VOLATILE).close()
    assert profile.read_text() == ""


def test_why_names_an_open_that_its_client_has_forgotten(cluster):
    client = cluster.client(1)
    client.open("forgotten")
    client.connect("127.0.0.2", timeout=PATIENCE_SECONDS)

    def hint():
        lines = cluster.administer(3, "file", "why", "projects/forgotten").stdout.splitlines()
        return [line for line in lines if "NOT RECLAIMED" in line]

    (line,) = until("the open is named", hint)
    cluster.administer(3, *line.split("`")[1].split()[1:])
    assert not hint()
