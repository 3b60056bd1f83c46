"""A writer that also creates and renames files, and checks their names and ids after a fault."""

import collections
import contextlib
import socket
import struct
import time

from file_controls import FILE, query_info, set_info
from holdclient import RWH, STATUS_LOCK_NOT_GRANTED, Client, Handle, refused
from smbprotocol.exceptions import NoMoreFiles
from smbprotocol.file_info import FileInformationClass, FileRenameInformation
from smbprotocol.open import CreateDisposition

from ..share_clients import VOLATILE, open_directory
from ..writer import HANDLE_TIMEOUT_MS, LOCKED_RANGE, Writer, connection, silence_limit

# Shorter than the second after which TCP repeats a SYN, which would count as a pause.
PROBE_SECONDS = 0.1


def file_id_of(handle: Handle) -> int:
    return struct.unpack("<Q", query_info(handle, FILE, FileInformationClass.FILE_INTERNAL_INFORMATION))[0]


def list_file_ids(directory: Handle) -> dict[str, int]:
    file_ids = {}
    with contextlib.suppress(NoMoreFiles):
        while True:
            for entry in directory.open.query_directory("*", FileInformationClass.FILE_ID_FULL_DIRECTORY_INFORMATION):
                file_ids[entry["file_name"].get_value().decode("utf-16-le")] = entry["file_id"].get_value()
    return {name: file_id for name, file_id in file_ids.items() if name not in (".", "..")}


class TreeWriter(Writer):
    """Works in a new directory. After each block, it takes one step in the life of a further file."""

    interval = 0.05

    def __init__(self, client: Client, address: str) -> None:
        self.directory = f"tree-{time.time_ns()}"
        with connection(client, address):
            open_directory(client, self.directory, **VOLATILE).close()
        super().__init__(client, address, file_name=self.path_of("blocks"))
        # A file of its own, so that a second client can try the lock without breaking the lease.
        self.locked = self.create("locked")
        self.locked.lock(*LOCKED_RANGE)
        self.file_ids = {"blocks": file_id_of(self.handle), "locked": file_id_of(self.locked)}
        self.unanswered_creates: set[str] = set()
        self.new_file: Handle | None = None
        self.new_file_number = 0
        self.steps: collections.deque = collections.deque()

    def path_of(self, name: str) -> str:
        return rf"{self.directory}\{name}"

    def create(self, name: str) -> Handle:
        options = {"disposition": CreateDisposition.FILE_CREATE, "lease": None, "timeout_ms": HANDLE_TIMEOUT_MS}
        handle = self.client.open(self.path_of(name), **options)
        assert handle.is_persistent(), f"the handle of {name} is not persistent"
        return handle

    def work(self) -> None:
        super().work()
        if not self.steps:
            self.steps.extend((self.create_new_file, self.identify_new_file, self.rename_new_file, self.close_new_file))
        self.take_step()

    def take_step(self) -> None:
        """A step that gets no answer is repeated."""
        self.steps[0]()
        self.steps.popleft()

    def create_new_file(self) -> None:
        self.new_file_number += 1
        name = f"new-{self.new_file_number}"
        self.unanswered_creates.add(name)
        self.new_file = self.create(name)
        self.unanswered_creates.remove(name)

    def identify_new_file(self) -> None:
        self.file_ids[f"renamed-{self.new_file_number}"] = file_id_of(self.new_file)

    def rename_new_file(self) -> None:
        rename = FileRenameInformation()
        rename["file_name"] = self.path_of(f"renamed-{self.new_file_number}")
        set_info(self.new_file, FileInformationClass.FILE_RENAME_INFORMATION, rename.pack())

    def close_new_file(self) -> None:
        # A close without an answer may have taken effect, so the handle is neither reclaimed nor closed again.
        handle, self.new_file = self.new_file, None
        if handle:
            handle.close()

    def reconnect(self) -> None:
        socket.create_connection((self.addresses[0], self.client.port), PROBE_SECONDS).close()
        super().reconnect()
        for handle in filter(None, (self.locked, self.new_file)):
            handle.reconnect()

    def verify(self) -> None:
        """Ends the client, which must have kept its lease, its locks, and all that was acknowledged."""
        self.close()
        assert self.handle.lease_state() == RWH, f"the lease has changed to {self.handle.lease_state()}"
        with silence_limit(self.client), self.second_client() as rival:
            while self.steps:
                self.take_step()
            contender = rival.open(self.locked.name, **VOLATILE)
            refused(lambda: contender.lock(*LOCKED_RANGE), STATUS_LOCK_NOT_GRANTED)
            self.locked.unlock(*LOCKED_RANGE)
            contender.lock(*LOCKED_RANGE)
            self.locked.close()
            listed = list_file_ids(open_directory(rival, self.directory, **VOLATILE))
        found = {(name, file_id) for name, file_id in listed.items() if name not in self.unanswered_creates}
        expected = set(self.file_ids.items())
        assert found == expected, f"{self.directory} lacks {expected - found}, and has {found - expected} in excess"
        assert self.count_lost_writes() == 0, f"{self.file_name} has lost acknowledged writes"
