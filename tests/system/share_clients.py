"""A user and a share on three nodes, and clients of them."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from holdclient import ALL_CAPABILITIES, Client, Handle
from smbprotocol.change_notify import CompletionFilter, SMB2ChangeNotifyRequest
from smbprotocol.connection import Capabilities, Request
from smbprotocol.open import CreateOptions

from .three_nodes import PATIENCE_SECONDS, ThreeNodes, three_nodes, until

USER, PASSWORD, SHARE = "jane", "secret-of-jane", "projects"
CAPABILITIES = ALL_CAPABILITIES | Capabilities.SMB2_GLOBAL_CAP_DIRECTORY_LEASING
LIST_DIRECTORY = 0x1
VOLATILE = {"persistent": False, "durable": False, "lease": None}


class SharingCluster:
    def __init__(self, nodes: ThreeNodes, exits: contextlib.ExitStack) -> None:
        self.nodes, self.exits = nodes, exits

    def client(self, node: int, capabilities: int = CAPABILITIES, **identity) -> Client:
        client = Client(USER, PASSWORD, SHARE, self.nodes.smb_port, capabilities=capabilities, **identity)
        self.exits.callback(client.drop)
        return client.connect(f"127.0.0.{node}", timeout=PATIENCE_SECONDS)

    def smbclient(self, node: int, commands: str) -> list[str]:
        service, port = f"//127.0.0.{node}/{SHARE}", str(self.nodes.smb_port)
        return ["smbclient", service, "-p", port, "-U", f"{USER}%{PASSWORD}", "-c", commands]

    def spawn(self, command: list, **options) -> subprocess.Popen:
        process = self.exits.enter_context(subprocess.Popen(command, **options))
        self.exits.callback(process.kill)
        return process


@contextlib.contextmanager
def sharing_cluster(
    program: Path, directory: Path, *share_options: str, settings: str = ""
) -> Iterator[SharingCluster]:
    with three_nodes(program, directory) as nodes, contextlib.ExitStack() as exits:
        nodes.create(settings=settings)
        add_user = [program, "user", "add", USER, "--config", nodes.config(1)]
        subprocess.run(add_user, input=f"{PASSWORD}\n", text=True, capture_output=True, check=True)
        until("the share is added", lambda: nodes.run(1, "share", "add", SHARE, *share_options).returncode == 0)
        yield SharingCluster(nodes, exits)


def open_directory(client: Client, name: str, **how) -> Handle:
    return client.open(name, **{"access": LIST_DIRECTORY, "options": CreateOptions.FILE_DIRECTORY_FILE, **how})


def begin_watch(directory: Handle) -> Request:
    request = SMB2ChangeNotifyRequest()
    request["output_buffer_length"], request["file_id"] = 4096, directory.open.file_id
    request["completion_filter"] = CompletionFilter.FILE_NOTIFY_CHANGE_FILE_NAME
    tree = directory.client.tree
    return directory.client.connection.send(request, tree.session.session_id, tree.tree_connect_id)
