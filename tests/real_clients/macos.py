"""A Mac's kinds of open survive three failovers in a row on the default share, with their locks.

No Mac takes part. smbprotocol sends the requests that the source of Apple's client (SMBClient 494) builds."""

import contextlib
import enum
import pathlib
import struct
import sys
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import restart
from devcluster import DevCluster
from holdclient import STATUS_LOCK_NOT_GRANTED, STATUS_SHARING_VIOLATION, refused
from runner import new_client
from smbprotocol.create_contexts import SMB2CreateContextRequest
from smbprotocol.open import CreateDisposition, CreateOptions, ImpersonationLevel, LockFlags, Open, SMB2LockElement

READ_ATTRIBUTES = 0x80
READ_WRITE = 0x12019F
PERSISTENT = 2
# Name, share access, whether the file is read, whether it is locked.
KINDS = [
    ("unread", 7, False, False),
    ("read", 7, True, False),
    ("O_SHLOCK", 5, True, False),
    ("O_EXLOCK", 0, True, False),
    ("flock", 7, True, True),
]


class NextCreate(enum.Enum):
    """What a Mac sends for a file. The flags of the last DH2Q response decide it."""

    REQUEST = "DH2Q, persistent"
    REPEAT = "DH2Q, flags 0"
    RECONNECT = "DH2C, persistent"


def create(client, name, access, share, disposition, options, contexts=()):
    packed = []
    for tag, data in contexts:
        packed.append(SMB2CreateContextRequest())
        packed[-1]["buffer_name"], packed[-1]["buffer_data"] = tag, data
    handle = Open(client.tree, name)
    responses = handle.create(ImpersonationLevel.Impersonation, access, 0x80, share, disposition, options, packed)
    return handle, {type(response).__name__: response for response in responses or []}


def mac(cluster, node, guid=None):
    client = new_client(cluster, node, guid=guid)
    query = (b"AAPL", struct.pack("<IIQQ", 1, 0, 7, 1))
    directory = CreateOptions.FILE_DIRECTORY_FILE
    create(client, "", READ_ATTRIBUTES, 7, CreateDisposition.FILE_OPEN, directory, [query])[0].close()
    return client


def lock(handle):
    element = SMB2LockElement()
    element["offset"], element["length"] = 0, 2**63 - 1
    element["flags"] = LockFlags.SMB2_LOCKFLAG_EXCLUSIVE_LOCK | LockFlags.SMB2_LOCKFLAG_FAIL_IMMEDIATELY
    handle.lock([element])


class MacFile:
    def __init__(self, name, share):
        self.name, self.share = name, share
        self.guid = uuid.uuid4().bytes
        self.next, self.handle = NextCreate.REQUEST, None

    def open(self, client):
        is_new = self.next is NextCreate.REQUEST
        if self.next is NextCreate.RECONNECT:
            contexts = [(b"DH2C", self.handle.file_id + self.guid + struct.pack("<I", PERSISTENT))]
        else:
            contexts = [(b"MxAc", b""), (b"DH2Q", struct.pack("<IIQ", 0, PERSISTENT * is_new, 0) + self.guid)]
        disposition = CreateDisposition.FILE_OPEN_IF if is_new else CreateDisposition.FILE_OPEN
        options = CreateOptions.FILE_NON_DIRECTORY_FILE
        handle, responses = create(client, self.name, READ_WRITE, self.share, disposition, options, contexts)
        assert is_new or handle.file_id[:8] == self.handle.file_id[:8], f"{self.name}: another open"
        # With any other response, the Mac would not reconnect the open next time.
        flags = responses["SMB2CreateDurableHandleResponseV2"]["flags"].get_value()
        assert flags == PERSISTENT * is_new, f"{self.name}: {self.next.value} gets the flags {flags}"
        self.next = NextCreate.REPEAT if is_new else NextCreate.RECONNECT
        self.handle = handle


def open_plainly(client, name, access=READ_WRITE):
    return create(client, name, access, 7, CreateDisposition.FILE_OPEN, CreateOptions.FILE_NON_DIRECTORY_FILE)[0]


def check_locks(colleague):
    for name in ("O_SHLOCK", "O_EXLOCK"):
        refused(lambda name=name: open_plainly(colleague, name), STATUS_SHARING_VIOLATION)
    with contextlib.closing(open_plainly(colleague, "flock")) as handle:
        refused(lambda: lock(handle), STATUS_LOCK_NOT_GRANTED)


def main():
    with DevCluster() as cluster:
        client = mac(cluster, 1)
        files = [MacFile(name, share) for name, share, _, _ in KINDS]
        for file, (_, _, is_read, is_locked) in zip(files, KINDS, strict=True):
            file.open(client)
            if is_read:
                file.handle.write(b"0")
                assert file.handle.read(0, 1) == b"0"
            if is_locked:
                lock(file.handle)
        for lost, node in ((1, 2), (2, 3), (3, 1)):
            started = time.monotonic()
            restart(cluster, lost)
            colleague = mac(cluster, lost)
            for file in files:
                open_plainly(colleague, file.name, READ_ATTRIBUTES).close()
            open_plainly(colleague, "read").close()
            client = mac(cluster, node, client.guid)
            for file in files:
                file.open(client)
                file.handle.write(str(lost).encode())
            check_locks(colleague)
            print(f"  node {lost} killed: the same {len(files)} opens on node {node}", end="")
            print(f", with their locks ({time.monotonic() - started:.1f} s)", flush=True)


if __name__ == "__main__":
    main()
