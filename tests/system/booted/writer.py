"""A client that writes through a persistent handle and the floating address, and hides no error."""

import contextlib
import os
import threading
import time
from collections.abc import Iterator

from holdclient import STATUS_FILE_NOT_AVAILABLE, Client, status_of
from smbprotocol.exceptions import SMBException

from . import timeline
from .network import FLOATING_ADDRESS
from .waiting import poll

USER = "jane"
PASSWORD = "secret"
SHARE = "projects"
BLOCK_SIZE = 4096
BLOCKS_PER_READ = 16
WRITE_INTERVAL = 0.2
# Windows gives a silent connection up after this many seconds. A shorter time would hide a missing reset.
SILENCE_LIMIT = 60
LOCKED_RANGE = (1 << 40, 1)
STATUS_SERVER_UNAVAILABLE = 0xC0000466
STATUS_SHARE_UNAVAILABLE = 0xC0000480
# By these, a server tells a client that reconnects to try again.
RETRY_STATUSES = (STATUS_FILE_NOT_AVAILABLE, STATUS_SERVER_UNAVAILABLE, STATUS_SHARE_UNAVAILABLE)
# smbprotocol reports a refused connection as a ValueError.
CLIENT_ERRORS = (SMBException, OSError, ValueError)


@contextlib.contextmanager
def silence_limit(client: Client, seconds: float = SILENCE_LIMIT) -> Iterator[None]:
    """Cuts the connection if the block takes longer, which makes its request fail."""
    timer = threading.Timer(seconds, client.drop)
    timer.start()
    try:
        yield
    except AttributeError as error:
        # The connection was taken away between two requests.
        if client.connection:
            raise
        raise TimeoutError("the connection was cut") from error
    finally:
        timer.cancel()
        timer.join()


@contextlib.contextmanager
def connected(share: str = SHARE, address: str = FLOATING_ADDRESS, seconds: float = SILENCE_LIMIT) -> Iterator[Client]:
    client = Client(USER, PASSWORD, share, 445)
    try:
        with silence_limit(client, seconds):
            yield client.connect(address, timeout=3)
    finally:
        client.drop()


def serves(address: str = FLOATING_ADDRESS) -> bool:
    """True if a new client can write a file through this address."""
    try:
        with connected(address=address, seconds=10) as client:
            handle = client.open("probe", persistent=False, durable=False, lease=None)
            handle.write(0, b"probe")
            handle.close()
    except CLIENT_ERRORS:
        return False
    return True


class Writer(threading.Thread):
    """Appends blocks to one file, in which it also holds a lock."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.file_name = f"writer-{time.time_ns()}"
        self.client = Client(USER, PASSWORD, SHARE, 445)
        with silence_limit(self.client):
            self.client.connect(FLOATING_ADDRESS)
            self.handle = self.client.open(self.file_name, timeout_ms=300_000)
            assert self.handle.is_persistent(), "the handle is not persistent"
            self.handle.lock(*LOCKED_RANGE)
        # Each attempt has other content, so that an unanswered write shows if it lands after its repetition.
        self.acknowledged: list[bytes] = []
        # What an application would have seen. The writer ends at the first.
        self.error: str | None = None
        self.request = "a write"
        self.longest_pause = 0.0
        self.last_answer = time.monotonic()
        self.is_stopping = threading.Event()
        self.turn = threading.Lock()

    def run(self) -> None:
        while not self.error and not self.is_stopping.wait(WRITE_INTERVAL):
            try:
                with self.turn, silence_limit(self.client):
                    self.write_block() if self.client.connection else self.reconnect()
            except CLIENT_ERRORS as error:
                self.handle_failure(error)
            except Exception as error:
                self.error = f"the client has failed: {error!r}"

    def write_block(self) -> None:
        self.request = "a write"
        block = os.urandom(16) * (BLOCK_SIZE // 16)
        self.handle.write(len(self.acknowledged) * BLOCK_SIZE, block)
        self.acknowledged.append(block)
        pause = time.monotonic() - self.last_answer
        if pause > 1:
            timeline.info("client: a write is acknowledged after a pause of %.1f s", pause)
        self.longest_pause = max(self.longest_pause, pause)
        self.last_answer = time.monotonic()

    def reconnect(self) -> None:
        self.request = "the reconnect"
        self.client.connect(FLOATING_ADDRESS, timeout=1)
        self.handle.reconnect()
        timeline.info("client: the handle is back")

    def handle_failure(self, error: Exception) -> None:
        status = status_of(error)
        if status is None and self.request == "a write":
            timeline.info("client: the connection is lost: %r", error)
        elif status is not None:
            timeline.info("client: %s has failed with %#010x", self.request, status)
            if self.request == "a write" or status not in RETRY_STATUSES:
                self.error = f"{self.request} has failed with {status:#010x}"
        self.client.drop()

    @contextlib.contextmanager
    def idle(self) -> Iterator[None]:
        """The client sends nothing during the block, which does not count as a pause."""
        with self.turn:
            yield
            self.last_answer = time.monotonic()

    def writes_within(self, seconds: float) -> bool:
        """Waits for two acknowledgements, because the first may have been on its way already."""
        count = len(self.acknowledged) + 2
        poll(lambda: self.error or len(self.acknowledged) >= count, seconds, 0.1)
        return len(self.acknowledged) >= count

    def stop(self) -> None:
        self.is_stopping.set()
        self.join(2)
        while self.is_alive():
            self.client.drop()
            self.join(1)

    def close(self) -> None:
        """Fails unless the handle still has its lock."""
        self.is_stopping.set()
        self.join()
        assert not self.error, self.error
        with silence_limit(self.client):
            if not self.client.connection:
                self.reconnect()
            self.handle.unlock(*LOCKED_RANGE)
            self.handle.close()

    def count_lost_writes(self) -> int:
        """Reads the file through a new connection."""
        with connected() as client:
            handle = client.open(self.file_name, persistent=False, durable=False, lease=None)
            size = BLOCKS_PER_READ * BLOCK_SIZE
            content = b"".join(handle.read(offset, size) for offset in range(0, handle.open.end_of_file, size))
            handle.close()
        found = (content[index * BLOCK_SIZE : (index + 1) * BLOCK_SIZE] for index in range(len(self.acknowledged)))
        return sum(block != expected for block, expected in zip(found, self.acknowledged, strict=True))
