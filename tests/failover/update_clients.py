"""Clients with state that a rolling update must keep: a kernel mount, delegations and file ids."""

import pathlib
import re
import struct
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "linux_client"))

from devcluster import DevCluster
from holdclient import STATUS_SHARING_VIOLATION, refused
from linux_client import ROOT, LinuxClient
from membership import until
from runner import check, new_client
from smbprotocol.create_contexts import CreateContextName, SMB2CreateContextRequest
from smbprotocol.open import CreateOptions, ImpersonationLevel, Open

# With this value of HOLDFAST_LOG, a node logs each delegation that it asks for.
LOG_DELEGATIONS = "info,holdfast_cluster::delegation=debug"
DELEGATION_REQUESTED = re.compile("requested the delegation of a directory")
PLAIN_OPEN = {"persistent": False, "durable": False, "lease": 0}


class KernelMount(LinuxClient):
    """A Linux kernel that appends to open files through one node, as long as the block lasts."""

    def __init__(self, cluster: DevCluster, node: int) -> None:
        account = f"username={cluster.user},password={cluster.password}"
        super().__init__(
            sys.executable,
            ROOT / "tests" / "linux_client" / "appender.py",
            f"//{cluster.address(node)}/{cluster.share}",
            f"port={cluster.port},vers=3.1.1,hard,persistenthandles,{account}",
        )

    def lines(self) -> int:
        counter = self.dir / "lines"
        return int(counter.read_text()) if counter.exists() else 0

    def wait_for_progress(self) -> None:
        """Waits for a whole round of writes that began after this call."""
        wanted = self.lines() + 2
        ended = self.dir / "status"
        until("the kernel client writes", lambda: self.lines() >= wanted or ended.exists(), timeout=120)
        self.forward()
        check(not ended.exists(), "the program on the kernel mount has failed")

    def finish(self) -> None:
        (self.dir / "stop").touch()
        check(self.wait(120) == 0, "the program on the kernel mount has failed")


class DelegatedOpen:
    """An exclusive durable open in a directory that is delegated to an older node."""

    def __init__(self, cluster: DevCluster, node: int) -> None:
        self.cluster = cluster
        self.name = f"delegated{node}\\file"
        self.client = new_client(cluster, node)
        self.client.open(f"delegated{node}", options=CreateOptions.FILE_DIRECTORY_FILE, **PLAIN_OPEN).close()
        log = cluster.node_dir(node) / "log"
        log_start = len(log.read_text())

        def is_delegated() -> bool:
            self.client.open(self.name, **PLAIN_OPEN).close()
            lines = log.read_text()[log_start:].splitlines()
            return any(DELEGATION_REQUESTED.search(line) and "Ok(Done)" in line for line in lines)

        until(f"node {node} holds a delegation", is_delegated)
        self.handle = self.client.open(self.name, share=0, persistent=False)
        self.handle.write(0, b"written before")
        # Unlike the durable open, this one is recorded in the log only by a recall.
        self.unrecorded = self.client.open(f"{self.name}.plain", share=0, **PLAIN_OPEN)

    def check_excludes_others(self, node: int) -> None:
        """An updated node has to recall the delegation to learn of the open."""
        rival = new_client(self.cluster, node)
        refused(lambda: rival.open(self.unrecorded.name, **PLAIN_OPEN), STATUS_SHARING_VIOLATION)
        rival.drop()

    def check_reconnects(self, node: int) -> None:
        self.client.connect(self.cluster.address(node))
        check(self.handle.reconnect().read(0, 14) == b"written before", f"{self.name} has lost data")
        self.handle.close()
        self.client.drop()


def file_ids(cluster: DevCluster, node: int, names: list[str]) -> list[tuple[int, int]]:
    """DiskFileId and VolumeId ([MS-SMB2] 2.2.14.2.9) of each name, as a node reports them."""
    client = new_client(cluster, node)
    query = SMB2CreateContextRequest()
    query["buffer_name"] = CreateContextName.SMB2_CREATE_QUERY_ON_DISK_ID
    read_attributes, share_all, open_if = 0x80, 7, 3
    ids = []
    for name in names:
        file = Open(client.tree, name)
        (answer,) = file.create(ImpersonationLevel.Impersonation, read_attributes, 0, share_all, open_if, 0, [query])
        ids.append(struct.unpack_from("<QQ", answer.pack()))
        file.close()
    client.drop()
    return ids
