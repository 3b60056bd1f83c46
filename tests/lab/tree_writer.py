"""A client that writes, creates and renames through persistent handles and one floating address, and holds a lock."""

import collections
import contextlib
import itertools
import struct
import time
from collections.abc import Iterator

from kernel_host import SMB_PORT, accepts_connections

# isort: split
from file_controls import FILE, query_info, set_info
from first_day import FLOATING
from holdclient import RWH, STATUS_LOCK_NOT_GRANTED, Handle, refused
from smbprotocol.exceptions import NoMoreFiles
from smbprotocol.file_info import FileInformationClass, FileRenameInformation
from smbprotocol.open import CreateDisposition, CreateOptions
from writer import RECONNECT_PATIENCE, Damage, Writer, connected, patience

# As long as Windows waits for a response. It is the server's task to reset a connection whose host is lost.
SILENCE_LIMIT = 60
# Shorter than the second after which TCP repeats a SYN.
PROBE_TIMEOUT = 0.1
HANDLE_TIMEOUT_MS = 300_000
LOCKED_RANGE = (0, 100)
ORDINARY_OPEN = {"persistent": False, "durable": False, "lease": None}

directory_numbers = itertools.count(1)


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

    interval = 0.02

    def __init__(self) -> None:
        self.directory = f"round-{next(directory_numbers)}"
        with connected(FLOATING, RECONNECT_PATIENCE) as client:
            self.open_directory(client).close()
        super().__init__(self.path_of("blocks"), [FLOATING, FLOATING], SILENCE_LIMIT)
        # A file of its own, so that the second client need not break the lease.
        self.locked = self.create("locked")
        self.locked.lock(*LOCKED_RANGE)
        self.file_ids = {"blocks": file_id_of(self.handle), "locked": file_id_of(self.locked)}
        self.unanswered_creates: set[str] = set()
        self.new_file: Handle | None = None
        self.new_file_number = 0
        self.steps: collections.deque = collections.deque()
        # The wall-clock time at which `longest_wait` ended.
        self.longest_wait_end = 0.0

    def path_of(self, name: str) -> str:
        return rf"{self.directory}\{name}"

    def open_directory(self, client) -> Handle:
        return client.open(self.directory, options=CreateOptions.FILE_DIRECTORY_FILE, **ORDINARY_OPEN)

    def create(self, name: str) -> Handle:
        options = {"disposition": CreateDisposition.FILE_CREATE, "lease": None, "timeout_ms": HANDLE_TIMEOUT_MS}
        handle = self.client.open(self.path_of(name), **options)
        if not handle.is_persistent():
            raise AssertionError(f"the handle of {name} is not persistent")
        return handle

    def record_answer(self) -> None:
        before = self.longest_wait
        super().record_answer()
        if self.longest_wait > before:
            self.longest_wait_end = time.time()

    def write_block(self, offset: int, content: bytes) -> None:
        super().write_block(offset, content)
        self.record_answer()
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

    def reclaim_handles(self, address: str) -> None:
        if not accepts_connections(address, SMB_PORT, PROBE_TIMEOUT):
            raise ConnectionError(f"{address} accepts no connection")
        super().reclaim_handles(address)
        for handle in filter(None, (self.locked, self.new_file)):
            handle.reconnect()

    def finish_and_verify(self) -> None:
        """Stops, and checks that the server has all that it has acknowledged."""
        self.await_writes()
        self.stopping.set()
        self.join()
        if self.has_lost_handle:
            raise AssertionError("a persistent handle is lost")
        if self.handle.lease_state() != RWH:
            raise AssertionError(f"the lease has changed to {self.handle.lease_state()}")
        with patience(self.client, RECONNECT_PATIENCE):
            while self.steps:
                self.take_step()
            self.verify_lock()
            self.locked.close()
        self.finish()
        self.verify_files()

    def verify_lock(self) -> None:
        with connected(FLOATING, RECONNECT_PATIENCE) as client:
            rival = client.open(self.path_of("locked"), **ORDINARY_OPEN)
            refused(lambda: rival.lock(*LOCKED_RANGE), STATUS_LOCK_NOT_GRANTED)
            self.locked.unlock(*LOCKED_RANGE)
            rival.lock(*LOCKED_RANGE)
            rival.close()

    def verify_files(self) -> None:
        if (damage := self.find_damage(FLOATING)) != Damage():
            raise AssertionError(f"{self.file_name} is damaged: {damage}")
        with connected(FLOATING, RECONNECT_PATIENCE) as client:
            directory = self.open_directory(client)
            listed = list_file_ids(directory)
            directory.close()
        found = {(name, file_id) for name, file_id in listed.items() if name not in self.unanswered_creates}
        expected = set(self.file_ids.items())
        if found != expected:
            raise AssertionError(f"{self.directory} lacks {expected - found}, and has {found - expected} in excess")


@contextlib.contextmanager
def running_writer() -> Iterator[TreeWriter]:
    """A client that works during the block. The caller verifies its files, if they are to survive."""
    writer = TreeWriter()
    writer.start()
    try:
        writer.await_writes()
        yield writer
    finally:
        writer.stopping.set()
        writer.client.drop()


@contextlib.contextmanager
def verified_writer() -> Iterator[TreeWriter]:
    """A client that works during the block, and must lose nothing."""
    with running_writer() as writer:
        yield writer
        writer.finish_and_verify()
