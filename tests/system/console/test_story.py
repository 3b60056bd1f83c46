"""The story of an administrator's day on this machine. The hosts that boot play it, too."""

import contextlib
import select
import socket
import socketserver
import threading

import pytest

from ..loop_node import IMAGE_BYTES, LoopNode
from .api import Consoles
from .page import open_console
from .story import play_all

pytestmark = [pytest.mark.root, pytest.mark.slow]


class LoopbackStage:
    """A forwarder stands in for the floating address. It stays with a node for as long as that accepts clients."""

    def __init__(self, consoles: Consoles) -> None:
        self.consoles = consoles
        self.cluster = consoles.cluster
        self.node = 1
        self.forwarder = socketserver.ThreadingTCPServer(("127.0.0.1", 0), lambda browser, *_: self.forward(browser))
        self.forwarder.daemon_threads = True
        threading.Thread(target=self.forwarder.serve_forever, daemon=True).start()
        self.cluster.exits.callback(self.forwarder.server_close)
        self.cluster.exits.callback(self.forwarder.shutdown)

    def forward(self, browser: socket.socket) -> None:
        target = (self.cluster.hosts.address(self.holder()), self.consoles.port)
        with contextlib.suppress(ConnectionError), socket.create_connection(target) as node:
            while True:
                source = select.select([browser, node], [], [])[0][0]
                if not (data := source.recv(1 << 16)):
                    return
                (node if source is browser else browser).sendall(data)

    def holder(self) -> int:
        self.node = next(filter(self.cluster.listens, (self.node, *self.cluster.nodes)), self.node)
        return self.node

    def smb_endpoint(self) -> tuple[str, int]:
        return self.cluster.hosts.address(self.holder()), self.cluster.hosts.smb_port

    def crash_holder(self) -> None:
        self.cluster.kill(self.holder())

    def recover(self) -> None:
        for node in set(self.cluster.nodes) - set(self.cluster.processes):
            self.cluster.start(node)
        self.cluster.await_verdict(self.cluster.nodes, "OK")


def test_a_department_a_rename_a_restore_and_a_drain(new_cluster):
    cluster = LoopNode(new_cluster(), "btrfs", IMAGE_BYTES).cluster
    consoles = Consoles(cluster)
    cluster.add_share("--path", "projects", "--create-directory")
    for node in cluster.nodes:
        consoles.start_maintenance(node)
    stage = LoopbackStage(consoles)
    url = f"http://127.0.0.1:{stage.forwarder.server_address[1]}/"
    with open_console(url, consoles.add_token("alice", "--administer")) as console:
        play_all(console, stage)
    events = {record["event"] for record in consoles.audit_records() if record["user"] == "console:alice"}
    assert events >= {
        "add group",
        "add user",
        "change group",
        "import share",
        "rename share",
        "create snapshot",
        "restore",
        "drain node",
    }
