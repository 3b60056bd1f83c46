"""smbprotocol watches a directory through one node while clients of the others change it, and while
nodes are lost: its own, and one that had something to tell."""
import os
import pathlib
import signal
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import DevCluster
from holdclient import Client
from smbprotocol.change_notify import (
    ChangeNotifyFlags,
    FileAction,
    FileSystemWatcher,
)
from smbprotocol.file_info import FileBasicInformation, FileRenameInformation, InfoType
from smbprotocol.open import CreateOptions, SMB2SetInfoRequest

ANYTHING = 0xFFF
LIST_DIRECTORY = 0x1
ADDED, REMOVED, MODIFIED, OLD, NEW = (
    FileAction.FILE_ACTION_ADDED, FileAction.FILE_ACTION_REMOVED, FileAction.FILE_ACTION_MODIFIED,
    FileAction.FILE_ACTION_RENAMED_OLD_NAME, FileAction.FILE_ACTION_RENAMED_NEW_NAME,
)
ENUMERATE = []


def client_of(cluster, node):
    client = Client(cluster.user, cluster.password, cluster.share, cluster.port)
    return client.connect(cluster.address(node))


def directory(client, name, **how):
    how = {"lease": 0, "durable": False, "persistent": False, **how}
    return client.open(name, options=CreateOptions.FILE_DIRECTORY_FILE, **how)


def opened(client, name, **how):
    return client.open(name, lease=0, durable=False, persistent=False, **how)


def set_info(handle, information):
    request = SMB2SetInfoRequest()
    request["info_type"] = InfoType.SMB2_0_INFO_FILE
    request["file_info_class"] = information.INFO_CLASS
    request["file_id"] = handle.file_id
    request["buffer"] = information
    client = handle.client
    sent = client.connection.send(request, client.session.session_id, client.tree.tree_connect_id)
    client.connection.receive(sent)


class Watch:
    """Asks again and again, and keeps what it is told."""

    def __init__(self, handle):
        self.handle = handle
        self.begin()

    def begin(self):
        self.watcher = FileSystemWatcher(self.handle.open)
        self.watcher.start(ANYTHING, flags=ChangeNotifyFlags.SMB2_WATCH_TREE)

    def next(self, timeout=10):
        """What the next answer tells: pairs of action and name, or ENUMERATE."""
        if not self.watcher.response_event.wait(timeout):
            raise AssertionError(f"nothing was told within {timeout} s")
        told = self.watcher.result
        self.begin()
        return [(one["action"].get_value(), one["file_name"].get_value()) for one in told]

    def expect(self, *changes, timeout=10):
        """These changes, in this order, in as many answers as it takes."""
        told = []
        while len(told) < len(changes):
            answer = self.next(timeout)
            if answer == ENUMERATE:
                raise AssertionError(f"to be listed anew, after {told}")
            told += answer
        if told != list(changes):
            raise AssertionError(f"told {told}, expected {changes}")

    def expect_enumerate(self, timeout=30):
        answer = self.next(timeout)
        if answer != ENUMERATE:
            raise AssertionError(f"told {answer}, expected to have to list anew")


def changes_through_every_node(cluster, watch):
    for node in (1, 2, 3):
        client = client_of(cluster, node)
        name = f"n{node}"
        directory(client, rf"watched\{name}").close()
        file = opened(client, rf"watched\{name}\a")
        file.write(0, b"news")
        file.close()
        file = opened(client, rf"watched\{name}\a")
        rename = FileRenameInformation()
        rename["file_name"] = rf"watched\{name}\b"
        set_info(file, rename)
        file.close()
        file = opened(client, rf"watched\{name}\b")
        times = FileBasicInformation()
        times["file_attributes"] = 0x2
        set_info(file, times)
        file.close()
        opened(client, rf"watched\{name}\b",
               options=CreateOptions.FILE_DELETE_ON_CLOSE).close()
        begun = time.monotonic()
        a, b = rf"{name}\a", rf"{name}\b"
        watch.expect((ADDED, name), (ADDED, a), (MODIFIED, a), (OLD, a), (NEW, b), (MODIFIED, b),
                     (REMOVED, b))
        print(f"    node {node}: told {(time.monotonic() - begun) * 1e3:.1f} ms after the last")


def changes_on_the_host(cluster, watch):
    """They come a moment later, and what came through a node is not told twice."""
    folder = next(path for path in cluster.dir.rglob("watched") if path.is_dir())
    opened(client_of(cluster, 1), r"watched\by a client").close()
    watch.expect((ADDED, "by a client"))
    (folder / "by the host").mkdir()
    watch.expect((ADDED, "by the host"))
    (folder / "by the host").rmdir()
    watch.expect((REMOVED, "by the host"))


def a_subdirectory_is_delegated_while_its_client_is_away(cluster, _):
    client = client_of(cluster, 1)
    # Beneath an open with DELETE access, no directory would be delegated.
    handle = directory(client, "tree", access=LIST_DIRECTORY, persistent=True, durable=True)
    watch = Watch(handle)
    directory(client, r"tree\held").close()
    watch.expect((ADDED, "held"))
    client.drop()
    other = client_of(cluster, 3)
    for _ in range(20):
        opened(other, r"tree\held\file").close()
    client.connect(cluster.address(2))
    handle.reconnect(client)
    watch.begin()
    watch.expect_enumerate()
    file = opened(other, r"tree\held\file")
    hidden = FileBasicInformation()
    hidden["file_attributes"] = 0x2
    set_info(file, hidden)
    file.close()
    watch.expect((MODIFIED, r"held\file"))
    handle.close()


def its_client_goes_elsewhere(cluster, watch):
    handle, client = watch.handle, watch.handle.client
    client.drop()
    other = client_of(cluster, 3)
    directory(other, r"watched\meanwhile").close()
    client.connect(cluster.address(2))
    handle.reconnect(client)
    watch.begin()
    watch.expect_enumerate()
    directory(other, r"watched\after").close()
    watch.expect((ADDED, "after"))


def a_node_is_lost_with_what_it_had_to_tell(cluster, watch):
    file = opened(client_of(cluster, 3), r"watched\long")
    watch.expect((ADDED, "long"))
    file.write(0, b"news")
    os.kill(cluster.pid(3), signal.SIGKILL)
    begun = time.monotonic()
    watch.expect_enumerate()
    print(f"    told {time.monotonic() - begun:.2f} s after the kill")
    directory(client_of(cluster, 1), r"watched\later").close()
    watch.expect((ADDED, "later"))


def its_own_node_is_lost(cluster, watch):
    cluster.wait_all()
    handle, client = watch.handle, watch.handle.client
    os.kill(cluster.pid(2), signal.SIGKILL)
    directory(client_of(cluster, 1), r"watched\unseen").close()
    client.connect(cluster.address(1), timeout=10)
    handle.reconnect(client)
    watch.begin()
    watch.expect_enumerate()
    directory(client_of(cluster, 3), r"watched\seen").close()
    watch.expect((ADDED, "seen"))


TESTS = [
    changes_through_every_node,
    changes_on_the_host,
    a_subdirectory_is_delegated_while_its_client_is_away,
    its_client_goes_elsewhere,
    a_node_is_lost_with_what_it_had_to_tell,
    its_own_node_is_lost,
]


def main():
    with DevCluster() as cluster:
        client = client_of(cluster, 1)
        handle = directory(client, "watched", persistent=True, durable=True)
        if not handle.is_persistent():
            raise AssertionError("the directory's handle is not persistent")
        watch = Watch(handle)
        for test in TESTS:
            begun = time.monotonic()
            test(cluster, watch)
            print(f"  {test.__name__}: ok ({time.monotonic() - begun:.2f} s)", flush=True)
    print(f"{len(TESTS)} passed")


if __name__ == "__main__":
    main()
