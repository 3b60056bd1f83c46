"""A client that writes through a persistent handle, reconnects by itself, and knows what its file must contain."""

import contextlib
import dataclasses
import itertools
import struct
import threading
import time

from holdclient import RWH, STATUS_OBJECT_NAME_NOT_FOUND, Client, status_of
from hosts import until
from smbprotocol.exceptions import SMBException

USER = "jane"
PASSWORD = "secret"
SHARE = "projects"
BLOCK_SIZE = 4096
BLOCKS_PER_READ = 16
WRITE_INTERVAL = 0.01
RECONNECT_INTERVAL = 0.05
# A node holds a reconnect back until the previous owner is fenced.
RECONNECT_PATIENCE = 30
STATUS_RANGE_NOT_LOCKED = 0xC000007E
# smbprotocol reports a refused connection as a ValueError.
CLIENT_ERRORS = (SMBException, OSError, ValueError)


def new_client(port=445):
    return Client(USER, PASSWORD, SHARE, port)


@contextlib.contextmanager
def patience(client, seconds):
    """Cuts the client's connection if the block takes longer, which makes its request fail."""
    timer = threading.Timer(seconds, client.drop)
    timer.start()
    try:
        yield
    except AttributeError as error:
        # The timer has taken the connection away between two requests.
        if client.connection:
            raise
        raise TimeoutError(f"no answer within {seconds} s") from error
    finally:
        timer.cancel()
        timer.join()


@contextlib.contextmanager
def connected(address, seconds):
    """A new client, for a block that may take `seconds`."""
    client = new_client()
    try:
        with patience(client, seconds):
            yield client.connect(address, timeout=2)
    finally:
        client.drop()


def serves(address):
    """True if a new client can write a file through this address."""
    try:
        with connected(address, 10) as client:
            handle = client.open(f"probe-{address}", persistent=False, durable=False, lease=None)
            handle.write(0, b"probe")
            handle.close()
    except CLIENT_ERRORS:
        return False
    return True


def block_content(serial):
    return struct.pack("<Q", serial) * (BLOCK_SIZE // 8)


@dataclasses.dataclass
class Damage:
    lost_handles: int = 0
    lost_writes: int = 0
    late_writes: int = 0

    def __add__(self, other):
        pairs = zip(dataclasses.astuple(self), dataclasses.astuple(other), strict=True)
        return Damage(*map(sum, pairs))


class Writer(threading.Thread):
    """Writes one block after the other, through `addresses[0]` until that fails and then through the others.

    Every attempt has content of its own, so that an unanswered write shows if it arrives after its repetition.
    """

    lease = RWH
    interval = WRITE_INTERVAL

    def __init__(self, name, addresses, silence_limit=2):
        super().__init__(daemon=True)
        self.file_name = name
        self.silence_limit = silence_limit
        self.next_addresses = itertools.cycle(addresses[1:])
        self.client = new_client().connect(addresses[0], timeout=30)
        self.handle = self.client.open(name, lease=self.lease, timeout_ms=300_000)
        if not self.handle.is_persistent():
            raise AssertionError("the handle is not persistent")
        self.serials = itertools.count(1)
        # The serial number of the acknowledged write to each block, and those of writes without an answer.
        self.acknowledged = []
        self.unanswered = set()
        # Statuses of failed requests, which an application would have seen as errors.
        self.error_statuses = set()
        self.longest_wait = 0.0
        self.last_answer = time.monotonic()
        self.reconnects = 0
        # Wall-clock time, for comparison with the times in Ceph's maps.
        self.first_reconnect_at = None
        self.has_lost_handle = False
        self.stopping = threading.Event()

    def offset_of(self, block):
        return block * BLOCK_SIZE

    def write_block(self, offset, content):
        self.handle.write(offset, content)

    def record_answer(self):
        now = time.monotonic()
        self.longest_wait = max(self.longest_wait, now - self.last_answer)
        self.last_answer = now

    def run(self):
        self.last_answer = time.monotonic()
        while not self.has_lost_handle and not self.stopping.wait(self.interval):
            serial = next(self.serials)
            try:
                with patience(self.client, self.silence_limit):
                    self.write_block(self.offset_of(len(self.acknowledged)), block_content(serial))
            except CLIENT_ERRORS as error:
                self.unanswered.add(serial)
                if status := status_of(error):
                    self.error_statuses.add(status)
                self.reconnect()
                continue
            self.record_answer()
            self.acknowledged.append(serial)

    def reclaim_handles(self, address):
        self.client.connect(address, timeout=2)
        self.handle.reconnect()

    def reconnect(self):
        while not self.stopping.is_set():
            self.client.drop()
            try:
                with patience(self.client, RECONNECT_PATIENCE):
                    self.reclaim_handles(next(self.next_addresses))
            except CLIENT_ERRORS as error:
                if status_of(error) == STATUS_OBJECT_NAME_NOT_FOUND:
                    self.has_lost_handle = True
                    return
                time.sleep(RECONNECT_INTERVAL)
                continue
            self.first_reconnect_at = self.first_reconnect_at or time.time()
            self.reconnects += 1
            return

    def await_writes(self, count=10, limit=120):
        """Waits until so many further writes are acknowledged, or the handle is lost."""
        wanted = len(self.acknowledged) + count
        until("the client writes", lambda: self.has_lost_handle or len(self.acknowledged) >= wanted, limit)

    def await_failover(self, limit=120):
        until("the client has its handle back", lambda: self.has_lost_handle or self.reconnects, limit)
        self.await_writes()

    def finish(self):
        """Stops writing, and closes the file."""
        self.stopping.set()
        self.join()
        if not self.has_lost_handle:
            with patience(self.client, RECONNECT_PATIENCE):
                self.handle.close()
        self.client.drop()

    def find_damage(self, address):
        """Compares the file, as read through `address`, with what was acknowledged."""
        content = read_file(address, self.file_name)
        damage = Damage(lost_handles=int(self.has_lost_handle))
        for block, serial in enumerate(self.acknowledged):
            found = content[self.offset_of(block) :][:BLOCK_SIZE]
            if found in map(block_content, self.unanswered):
                damage.late_writes += 1
            elif found != block_content(serial):
                damage.lost_writes += 1
        return damage


class LockingWriter(Writer):
    """One of several writers of one file, like a database. It locks each of its blocks while it writes it.

    It also creates a journal file for each block, because writes alone do not wait for Ceph's metadata server.
    """

    lease = None

    def __init__(self, name, addresses, index):
        # Windows waits this long for a connection that is not silent.
        super().__init__(name, addresses, silence_limit=60)
        self.index = index
        self.writer_count = len(addresses)
        self.may_hold_lock = False

    def offset_of(self, block):
        return (block * self.writer_count + self.index) * BLOCK_SIZE

    def write_block(self, offset, content):
        if self.may_hold_lock:
            try:
                self.handle.unlock(offset, BLOCK_SIZE)
            except SMBException as error:
                if status_of(error) != STATUS_RANGE_NOT_LOCKED:
                    raise
        self.may_hold_lock = True
        self.handle.lock(offset, BLOCK_SIZE)
        self.handle.write(offset, content)
        self.client.open(f"{self.file_name}-{offset}.journal", persistent=False, durable=False, lease=None).close()
        self.handle.unlock(offset, BLOCK_SIZE)
        self.may_hold_lock = False


def read_file(address, name):
    with connected(address, 120) as client:
        handle = client.open(name, persistent=False, durable=False, lease=None)
        step = BLOCKS_PER_READ * BLOCK_SIZE
        content = b"".join(handle.read(offset, step) for offset in range(0, handle.open.end_of_file, step))
        handle.close()
    return memoryview(content)
