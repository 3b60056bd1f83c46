"""The client that writes through a persistent handle while nodes fail, and hides no error."""

import contextlib
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator

from holdclient import STATUS_FILE_NOT_AVAILABLE, Client, status_of
from smbprotocol.exceptions import SMBException

from .share_clients import VOLATILE
from .waiting import PATIENCE_SECONDS, poll, wait_until

BLOCK_SIZE = 4096
BLOCKS_PER_READ = 16
# Windows gives a silent connection up after this many seconds. A shorter time would hide a missing reset.
SILENCE_LIMIT = 60
HANDLE_TIMEOUT_MS = 300_000
LOCKED_RANGE = (1 << 40, 1)
STATUS_SERVER_UNAVAILABLE = 0xC0000466
STATUS_SHARE_UNAVAILABLE = 0xC0000480
# By these, a server tells a client that reconnects to try again.
RETRY_STATUSES = (STATUS_FILE_NOT_AVAILABLE, STATUS_SERVER_UNAVAILABLE, STATUS_SHARE_UNAVAILABLE)
# smbprotocol reports a refused connection as a ValueError.
CLIENT_ERRORS = (SMBException, OSError, ValueError)

log = logging.getLogger(__name__)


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
def connection(
    client: Client, address: str, seconds: float = SILENCE_LIMIT, connect_seconds: float = SILENCE_LIMIT
) -> Iterator[Client]:
    """Connects the client for a block that may take `seconds`."""
    try:
        with silence_limit(client, seconds):
            yield client.connect(address, timeout=connect_seconds)
    finally:
        client.drop()


class Writer(threading.Thread):
    """Holds a new file and a lock in it, and reclaims both after a lost connection, at each of `addresses` in turn.

    A test either calls `write` itself, or calls `start`, after which the writer appends blocks until `close`.
    """

    # Seconds between two blocks, and between two attempts to reconnect.
    interval = 0.2

    def __init__(self, client: Client, *addresses: str, file_name: str | None = None, **open_options) -> None:
        super().__init__(daemon=True)
        self.client = client
        self.addresses = list(addresses)
        self.file_name = file_name or f"writer-{time.time_ns()}"
        with silence_limit(client):
            client.connect(addresses[0], timeout=SILENCE_LIMIT)
            self.handle = client.open(self.file_name, timeout_ms=HANDLE_TIMEOUT_MS, **open_options)
            assert self.handle.is_persistent(), "the handle is not persistent"
            self.handle.lock(*LOCKED_RANGE)
        # Each attempt has other content, so that an unanswered write shows if it lands after its repetition.
        self.acknowledged: list[bytes] = []
        # What an application would have seen. The thread ends at the first.
        self.error: str | None = None
        self.reconnects = 0
        self.longest_pause = 0.0
        self.last_answer = time.monotonic()
        self.is_stopping = threading.Event()
        self.turn = threading.Lock()

    def attempt(self, request: Callable[[], object]) -> bool:
        """Makes the request, and reconnects first if necessary. False without an answer; raises a refusal."""
        is_reconnecting = not self.client.connection
        try:
            with silence_limit(self.client):
                if is_reconnecting:
                    self.addresses.append(self.addresses.pop(0))
                    self.reconnect()
                    log.info("client: the handle is back")
                    self.reconnects += 1
                    is_reconnecting = False
                request()
        except CLIENT_ERRORS as error:
            self.client.drop()
            status = status_of(error)
            if status is not None or not is_reconnecting:
                log.info("client: %s has failed: %r", "the reconnect" if is_reconnecting else "a request", error)
            if status is None or (is_reconnecting and status in RETRY_STATUSES):
                return False
            raise
        return True

    def reconnect(self) -> None:
        self.client.connect(self.addresses[0], timeout=1)
        self.handle.reconnect()

    def complete(self, request: Callable[[], object]) -> None:
        """Repeats the request until it is answered."""
        wait_until("the client is served", lambda: self.attempt(request), PATIENCE_SECONDS, self.interval)

    def write(self, offset: int, data: bytes) -> None:
        self.complete(lambda: self.handle.write(offset, data))

    def reclaim_at(self, address: str) -> None:
        """Leaves the connection, and uses only this address from now on."""
        self.client.drop()
        self.addresses = [address]
        self.complete(lambda: None)

    def run(self) -> None:
        self.last_answer = time.monotonic()
        try:
            while not self.is_stopping.wait(self.interval):
                with self.turn:
                    self.attempt(self.work)
        except Exception as error:
            self.error = f"{type(error).__name__}: {error}"

    def work(self) -> None:
        """Appends one block."""
        block = os.urandom(16) * (BLOCK_SIZE // 16)
        self.handle.write(len(self.acknowledged) * BLOCK_SIZE, block)
        self.acknowledged.append(block)
        pause = time.monotonic() - self.last_answer
        if pause > 1:
            log.info("client: a write is acknowledged after a pause of %.1f s", pause)
        self.longest_pause = max(self.longest_pause, pause)
        self.last_answer = time.monotonic()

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
        """Ends the client without a word to the server, even if a request hangs."""
        self.is_stopping.set()
        self.client.drop()
        while self.is_alive():
            self.join(1)
            self.client.drop()

    def close(self) -> None:
        """Fails after an error, and unless the handle still has its lock."""
        self.is_stopping.set()
        if self.is_alive():
            self.join()
        assert not self.error, self.error
        self.complete(lambda: None)
        with silence_limit(self.client):
            self.handle.unlock(*LOCKED_RANGE)
            self.handle.close()

    def second_client(self):
        """Another machine of the same user, for the length of a `with` block."""
        own = self.client
        return connection(Client(own.user, own.password, own.share, own.port), self.addresses[0])

    def count_lost_writes(self) -> int:
        """Reads the closed file through a new connection."""
        with self.second_client() as client:
            handle = client.open(self.file_name, **VOLATILE)
            size = BLOCKS_PER_READ * BLOCK_SIZE
            content = b"".join(handle.read(offset, size) for offset in range(0, handle.open.end_of_file, size))
            handle.close()
        found = (content[index * BLOCK_SIZE : (index + 1) * BLOCK_SIZE] for index in range(len(self.acknowledged)))
        return sum(block != expected for block, expected in zip(found, self.acknowledged, strict=True))
