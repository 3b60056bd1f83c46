"""Counts the requests that CephFS's metadata server gets while a client copies a tree to a share.

The requests are taken from the server's log. Its counters would include those with which each node checks its mount
several times a second, so that the result would depend on the speed of this machine.
"""

import collections
import dataclasses
import pathlib
import re
import tempfile
from collections.abc import Callable, Iterator

from cephfs_lab import CephFsLab
from holdclient import Client
from smbprotocol.open import CreateDisposition, CreateOptions, FilePipePrinterAccessMask
from smbtools import Smbclient
from writer import PASSWORD, USER

SMB_PORT = 445
# More new objects than a node creates before it renews its staging directory.
DIRECTORIES = [f"directory-{number}" for number in range(16)]
FILES = [f"file-{number}" for number in range(8)]
CONTENT = bytes(4096)
# Requests for each new file or directory.
BUDGET = 11
SEARCHED_NAMES = 100
DEFAULT_SHARE = "counted"
OTHER_SHARE = "counted-plain"
LOG = "/run/mds.log"
# The id of a request, its operation, and the rest of its line. The server's own requests count, too.
REQUEST = re.compile(r"handle_client_request client_request\((\S+) (\w+) (.*)")
# The check of a mount reads an attribute of the root directory. The shares are below it.
MOUNT_CHECK = "Xs #0x1 "


def copy_with_smbclient(address: str, share: str, name: str) -> None:
    with tempfile.TemporaryDirectory() as source:
        for directory in DIRECTORIES:
            pathlib.Path(source, directory).mkdir()
            for file in FILES:
                pathlib.Path(source, directory, file).write_bytes(CONTENT)
        client = Smbclient(address, SMB_PORT, USER, PASSWORD, share)
        client.do(f"mkdir {name}", f"cd {name}", "recurse", "prompt", "mput *", cwd=source)


def copy_with_persistent_handles(address: str, share: str, name: str) -> None:
    client = Client(USER, PASSWORD, share, SMB_PORT).connect(address, timeout=30)
    as_directory = {"options": CreateOptions.FILE_DIRECTORY_FILE, "persistent": False, "durable": False, "lease": None}
    client.open(name, **as_directory).close()
    for directory in DIRECTORIES:
        client.open(rf"{name}\{directory}", **as_directory).close()
        for file in FILES:
            handle = client.open(rf"{name}\{directory}\{file}")
            assert handle.is_persistent()
            handle.write(0, CONTENT)
            handle.close()
    client.drop()


@dataclasses.dataclass
class TreeCopy:
    title: str
    share: str
    copy: Callable[[str, str, str], None]


COPIES = [
    TreeCopy("smbclient, other share", OTHER_SHARE, copy_with_smbclient),
    TreeCopy("smbclient, default share", DEFAULT_SHARE, copy_with_smbclient),
    TreeCopy("persistent handles", DEFAULT_SHARE, copy_with_persistent_handles),
]


def configure_mds(lab: CephFsLab, **settings: str) -> None:
    for key, value in settings.items():
        lab.ceph.host.run(f"ceph daemon mds.a config set {key} {value}")


def count_requests(lab: CephFsLab, copy: TreeCopy, name: str) -> collections.Counter[str]:
    """The requests of one copy, by operation."""
    log = lab.ceph.host.file(LOG)
    log.write_text("")
    configure_mds(lab, log_file=LOG, log_to_file="true", debug_mds="4")
    copy.copy(lab.hosts[0].address, copy.share, name)
    lab.ceph.host.run("ceph daemon mds.a log flush")
    configure_mds(lab, debug_mds="1/5", log_to_file="false")
    requests = REQUEST.findall(log.read_text(errors="replace"))
    # A request that had to wait is logged again.
    operations = {request: operation for request, operation, rest in requests if not rest.startswith(MOUNT_CHECK)}
    return collections.Counter(operations.values())


def check_search_sees_all_names(lab: CephFsLab) -> None:
    """A search saves requests by skipping `.` and `..`. It must skip no name that another host has created."""
    directory = f"/srv/holdfast/{DEFAULT_SHARE}/searched"
    lab.hosts[1].run(f"mkdir {directory} && cd {directory} && seq -f name-%g {SEARCHED_NAMES} | xargs touch")
    client = Client(USER, PASSWORD, DEFAULT_SHARE, SMB_PORT).connect(lab.hosts[0].address, timeout=30)
    existing = {"disposition": CreateDisposition.FILE_OPEN, "access": FilePipePrinterAccessMask.FILE_READ_ATTRIBUTES}
    for number in range(1, SEARCHED_NAMES + 1):
        client.open(rf"searched\NAME-{number}", persistent=False, durable=False, lease=None, **existing).close()
    client.drop()


def measure_requests(lab: CephFsLab) -> Iterator[tuple[str, str, bool]]:
    """The title and the figures of each copy, and whether it has kept its budget."""
    host = lab.hosts[0]
    for share, option in ((DEFAULT_SHARE, ""), (OTHER_SHARE, "--not-continuously-available")):
        host.run(f"install -d -o holdfast -g holdfast /srv/holdfast/{share}")
        host.run(f"holdfast share add {share} --path {share} {option}")
    # The other nodes have searched the staging directory at their start, which costs requests until it is renewed.
    copy_with_smbclient(host.address, OTHER_SHARE, "first")
    files = len(DIRECTORIES) * len(FILES)
    objects = 1 + len(DIRECTORIES) + files
    for number, copy in enumerate(COPIES):
        requests = count_requests(lab, copy, f"tree-{number}")
        assert requests["create"] >= files, f"the log of the metadata server lacks requests: {requests}"
        each = requests.total() / objects
        details = ", ".join(f"{operation} {count / objects:.1f}" for operation, count in requests.most_common())
        figures = f"{each:.1f} of {BUDGET} requests for each new file or directory: {details}"
        yield copy.title, figures, each <= BUDGET
    check_search_sees_all_names(lab)
