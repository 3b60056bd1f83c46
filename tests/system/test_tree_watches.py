"""A client watches the share through one node while a tree is copied through another."""

import signal
import subprocess
from collections.abc import Iterator
from itertools import cycle, islice
from pathlib import Path

import pytest
from smbprotocol.change_notify import (
    ChangeNotifyFlags,
    CompletionFilter,
    FileAction,
    FileSystemWatcher,
)
from smbprotocol.open import CreateOptions

from .processes import spawn
from .share_clients import VOLATILE, open_directory
from .waiting import PATIENCE_SECONDS, until

DIRECTORIES, FILES = 20, 8
COPY = "mkdir tree; cd tree; recurse; prompt; mput *"
NAMES = CompletionFilter.FILE_NOTIFY_CHANGE_FILE_NAME | CompletionFilter.FILE_NOTIFY_CHANGE_DIR_NAME
PROBE = "probe"
SMBCLIENT_ADDED = "0001"


def probe(client) -> None:
    """Makes a change whose report shows that a watch has begun."""
    client.open(PROBE, options=CreateOptions.FILE_DELETE_ON_CLOSE, **VOLATILE).close()


class TreeWatch:
    """Returns once the watch of the whole share has begun."""

    def __init__(self, client) -> None:
        self.root = open_directory(client, "", **VOLATILE)
        self.request_changes()

        def is_reported() -> bool:
            probe(client)
            return self.request.response_event.is_set()

        until("the watch begins", is_reported)

    def request_changes(self) -> None:
        self.request = FileSystemWatcher(self.root.open)
        self.request.start(NAMES, flags=ChangeNotifyFlags.SMB2_WATCH_TREE)

    def changes(self) -> Iterator[tuple[int, str]]:
        """Ends when the server asks for a new listing."""
        while True:
            assert self.request.response_event.wait(PATIENCE_SECONDS), "the watch reports nothing"
            reported = [(it["action"].get_value(), it["file_name"].get_value()) for it in self.request.result]
            if not reported:
                return
            self.request_changes()
            yield from (change for change in reported if change[1] != PROBE)


@pytest.fixture
def cluster(cluster):
    cluster.create(metrics=True)
    cluster.add_share()
    return cluster


@pytest.fixture
def source(tmp_path) -> Path:
    for number in range(DIRECTORIES * FILES):
        file = tmp_path / f"source/directory{number // FILES}/file{number}"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("content")
    return tmp_path / "source"


def names_of_copy(source: Path) -> list[str]:
    return ["tree"] + [f"tree/{path.relative_to(source)}".replace("/", "\\") for path in source.rglob("*")]


def run_delegated(cluster, script: str, source: Path) -> None:
    """Runs smbclient on node 1, which must decide its requests without the log."""
    metric = "holdfast_delegated_commands_total"
    before = cluster.metrics(1)[metric]
    subprocess.run(cluster.smbclient(1, script), cwd=source, capture_output=True, check=True)
    assert cluster.metrics(1)[metric] - before > 2 * DIRECTORIES * FILES


def test_a_watch_reports_every_name_of_a_delegated_copy_once(cluster, source):
    changes = TreeWatch(cluster.client(2)).changes()
    names = names_of_copy(source)
    for script, action in ((COPY, FileAction.FILE_ACTION_ADDED), ("deltree tree", FileAction.FILE_ACTION_REMOVED)):
        run_delegated(cluster, script, source)
        reported = list(islice(changes, len(names)))
        assert sorted(reported) == sorted((action, name) for name in names)


def test_smbclient_is_notified_of_every_name_of_a_delegated_copy(cluster, source, tmp_path):
    output = tmp_path / "notifications"
    with output.open("w") as file:
        spawn(cluster.exits, ["stdbuf", "-oL", *cluster.smbclient(2, "notify /")], stdout=file)

    def added_names() -> list[str]:
        lines = (line.partition(" ") for line in output.read_text().splitlines())
        return [name for action, _, name in lines if action == SMBCLIENT_ADDED]

    prober = cluster.client(2)
    until("the watch begins", lambda: probe(prober) or added_names())
    run_delegated(cluster, COPY, source)
    names = names_of_copy(source)
    until("the last name is reported", lambda: set(added_names()) >= set(names))
    assert sorted(name for name in added_names() if name != PROBE) == sorted(names)


@pytest.mark.parametrize("node", [1, 2], ids=["on_the_same_node", "on_another_node"])
def test_a_watch_reports_persistent_and_delegated_creates_in_order(cluster, node):
    (cluster.volume / "directory").mkdir()
    changes = TreeWatch(cluster.client(node)).changes()
    writer = cluster.client(1)
    names = [f"directory\\file{number}" for number in range(4 * FILES)]
    for name, how in zip(names, cycle([{"lease": None}, VOLATILE])):
        writer.open(name, **how)
    assert list(islice(changes, len(names))) == [(FileAction.FILE_ACTION_ADDED, name) for name in names]


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_watch_asks_for_a_new_listing_when_the_copying_node_is_lost(cluster, source, fault):
    changes = TreeWatch(cluster.client(2)).changes()
    spawn(cluster.exits, cluster.smbclient(1, COPY), cwd=source, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    assert len(list(islice(changes, FILES))) == FILES
    cluster.processes[1].send_signal(fault)
    # The loop ends only with STATUS_NOTIFY_ENUM_DIR.
    for _, name in changes:
        assert (cluster.volume / name.replace("\\", "/")).exists()
