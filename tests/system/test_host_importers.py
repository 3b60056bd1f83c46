"""Programs on the host learn of an upload by one CLOSE_WRITE for its name, when the file is complete."""

import ctypes
import os
import select
import struct

import pytest
from smbprotocol.open import CreateDisposition

from .share_clients import VOLATILE
from .waiting import PATIENCE_SECONDS

pytestmark = pytest.mark.root

CLOSE_WRITE, MOVED_TO = 0x8, 0x80
WRITE_DATA = 0x2
EVENT = struct.Struct("iIII")
QUIET_SECONDS = 0.5
UPLOADS = {
    "volatile": VOLATILE,
    "write-only": {**VOLATILE, "access": WRITE_DATA},
    "persistent": {},
    "overwritten": {**VOLATILE, "disposition": CreateDisposition.FILE_OVERWRITE_IF},
    "overwritten-persistently": {"disposition": CreateDisposition.FILE_OVERWRITE_IF},
}


def read_events(watch, seconds):
    """The events until none has come for a while. The first may take `seconds`."""
    events = []
    while select.select([watch], [], [], QUIET_SECONDS if events else seconds)[0]:
        data = watch.read(1 << 16)
        while data:
            _, mask, _, length = EVENT.unpack_from(data)
            events.append((mask, data[EVENT.size : EVENT.size + length].rstrip(b"\0").decode()))
            data = data[EVENT.size + length :]
    return events


@pytest.mark.parametrize("file_system", ["xfs", "ext4", "btrfs"])
def test_an_upload_is_reported_once_and_by_its_name(new_loop_node, file_system):
    node = new_loop_node(file_system).create_with_share()
    inbox = node.volume / "inbox"
    inbox.mkdir()
    for name in UPLOADS:
        if name.startswith("overwritten"):
            (inbox / name).write_bytes(b"old")
    client = node.client()
    libc = ctypes.CDLL(None)
    with os.fdopen(libc.inotify_init(), "rb", buffering=0) as watch:
        assert libc.inotify_add_watch(watch.fileno(), bytes(inbox), CLOSE_WRITE | MOVED_TO) >= 0
        for name, how in UPLOADS.items():
            handle = client.open(f"inbox\\{name}", **how)
            handle.write(0, b"scan")
            assert read_events(watch, QUIET_SECONDS) == [], name
            handle.close()
            assert read_events(watch, PATIENCE_SECONDS) == [(CLOSE_WRITE, name)]
    client.drop()
