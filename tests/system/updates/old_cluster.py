"""A cluster of an earlier release, with data that an update must keep."""

import functools
import os
import signal
from collections.abc import Callable
from pathlib import Path

from holdclient import STATUS_SHARING_VIOLATION, Client, refused, status_of

from ..cluster import Cluster
from ..conftest import REPOSITORY
from ..processes import run
from ..share_clients import SHARE, USER, VOLATILE
from ..waiting import until
from ..writer import CLIENT_ERRORS, Writer

COMMITS = {"0.1": "85730b2", "0.2": "85973d1f", "0.3": "ee82748e", "0.4": "7f5044a8", "0.5": "7b92eb78"}
OLD_RELEASES = ("0.1", "0.2", "0.3", "0.4")
# So few entries that a part of the state is in a snapshot, and the rest in the log.
SNAPSHOT_ENTRIES = 50
FILES = {"plan.txt": b"the plan", "plan.txt:note": b"a stream", "Grüße.dat": bytes(range(256)) * 200}


@functools.cache
def program_of(release: str) -> Path:
    # An earlier release has its own commit.
    environment = {name: value for name, value in os.environ.items() if name != "HOLDFAST_COMMIT"}
    return Path(run(REPOSITORY / "tests/build-release", COMMITS[release], env=environment).splitlines()[-1])


def write_files(client: Client) -> None:
    for name, content in FILES.items():
        handle = client.open(name, **VOLATILE)
        handle.write(0, content)
        handle.close()


class OldCluster:
    """Three nodes that serve with the program of `release`. A writer holds a persistent handle with a lock."""

    def __init__(self, cluster: Cluster, release: str, settings: str = "") -> None:
        self.cluster = cluster
        self.new = cluster.programs[1]
        self.old = program_of(release)
        cluster.programs = dict.fromkeys(cluster.nodes, self.old)
        cluster.initialize(settings=settings)
        for node in cluster.nodes:
            self.start(node, self.old)
        cluster.await_listening(*cluster.nodes)
        cluster.add_share()
        self.prepare(1, write_files)
        self.writer = Writer(cluster.client(1), *map(cluster.hosts.address, (1, 2)), share=0, lease=0)
        self.write()
        self.log_entries(1, SNAPSHOT_ENTRIES)
        cluster.administer(1, "share", "add", "later", "--read-only", "--path", self.directory("later"))

    def directory(self, name: str) -> str:
        (self.cluster.volume / name).mkdir()
        return name

    def start(self, node: int, program: Path) -> None:
        self.cluster.programs[node] = program
        # The first release lacks the option.
        options = () if program.parent.name == COMMITS["0.1"] else ("--snapshot-every", SNAPSHOT_ENTRIES)
        self.cluster.processes[node] = self.cluster.start_service(node, "node", "serve", *options)

    def stop_all(self, how: signal.Signals) -> None:
        self.writer.client.drop()
        processes = [self.cluster.processes.pop(node) for node in self.cluster.nodes]
        for process in processes:
            process.send_signal(how)
        for process in processes:
            process.wait()

    def write(self) -> None:
        self.writer.complete(self.writer.work)

    def prepare(self, node: int, requests: Callable[[Client], None]) -> None:
        """Repeats the requests after a lost connection, because the nodes lose their quorum on a busy machine."""

        def is_done() -> bool:
            try:
                client = self.cluster.client(node)
                requests(client)
            except CLIENT_ERRORS as error:
                if status_of(error) is not None:
                    raise
                return False
            client.drop()
            return True

        until(f"node {node} answers all requests", is_done)

    def log_entries(self, node: int, count: int) -> None:
        """A persistent open needs an entry, and so does its close."""

        def open_and_close(client: Client) -> None:
            for _ in range(count // 2):
                client.open("entries.dat", lease=0).close()

        self.prepare(node, open_and_close)

    def volume_content(self) -> dict[Path, tuple[int, int]]:
        """Changes with every write, creation and removal."""
        paths = [self.cluster.volume, *self.cluster.volume.rglob("*")]
        return {path: (path.stat().st_ino, path.stat().st_ctime_ns) for path in paths}

    def expect_waiting(self, node: int, missing: list[int]) -> None:
        """The node serves nobody, and names the missing members and the remedy."""
        cluster = self.cluster
        cluster.await_verdict([node], "CRITICAL", "waits for the update")
        until(f"node {node} waits for {missing}", lambda: cluster.status(node)["outdated_nodes"] == missing)
        names = ", ".join(f"node {other}" for other in missing)
        for text in (cluster.run(node, "status").stdout, cluster.log(node).read_text()):
            assert f"update of {names}." in text and "0.5.0" in text and "holdfast node remove" in text
        assert not cluster.listens(node)

    def expect_updated(self, *nodes: int) -> None:
        self.cluster.await_listening(*nodes)
        for node in nodes:
            until("the newest version is active", functools.partial(self.has_newest_version, node))

    def has_newest_version(self, node: int) -> bool:
        status = self.cluster.status(node)
        return status["active_state_machine_version"] == status["state_machine_version"]

    def expect_all_data(self, node: int) -> None:
        """Ends the writer, which must still have its handle and its lock."""
        cluster = self.cluster
        assert USER in cluster.administer(node, "user", "list").stdout
        shares = cluster.administer(node, "share", "list").stdout
        assert SHARE in shares and "later" in shares
        self.writer.reclaim_at(cluster.hosts.address(node))
        client = cluster.client(node)
        for name, content in FILES.items():
            assert client.open(name, **VOLATILE).read(0, len(content) + 1) == content
        refused(lambda: client.open(self.writer.file_name, **VOLATILE), STATUS_SHARING_VIOLATION)
        self.write()
        self.writer.close()
        assert self.writer.count_lost_writes() == 0
