"""Unbuffered writes of a database, at depth 32, while nodes are killed and the disk holds writes or loses power.

KILLS and POWER_CUTS in the environment set the numbers of rounds.
"""

import collections
import contextlib
import fcntl
import itertools
import os
import random
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from holdclient import refused
from smbprotocol.exceptions import SMBException
from smbprotocol.open import CreateOptions, ShareAccess

from .cluster import NODES
from .file_changes import END_OF_FILE, set_info
from .processes import run
from .test_dead_file_systems import shut_down
from .waiting import until
from .writer import Writer

pytestmark = pytest.mark.root

KILLS = int(os.environ.get("KILLS", "6"))
POWER_CUTS = int(os.environ.get("POWER_CUTS", "2"))
BLOCK, BLOCKS, DEPTH = 8192, 256, 32
STATUS_DISK_FULL = 0xC000007F
UNBUFFERED = CreateOptions.FILE_NON_DIRECTORY_FILE | CreateOptions.FILE_NO_INTERMEDIATE_BUFFERING
DATABASE_OPEN = {"options": UNBUFFERED, "share": ShareAccess.FILE_SHARE_READ}
# At the end of its input, reads one file into the mapping of another. It stays in the kernel while that one is frozen.
COMMAND_LINE_READER = """
import mmap, sys
source, target = open(sys.argv[1], "rb", 0), open(sys.argv[2], "r+b")
buffer = mmap.mmap(target.fileno(), 0)
print(flush=True)
sys.stdin.read()
source.readinto(buffer)
"""


def block_of(number):
    return struct.pack("<Q", number) * (BLOCK // 8)


def allocate(handle):
    set_info(handle, END_OF_FILE, struct.pack("<Q", BLOCKS * BLOCK))
    return handle


def open_database(client):
    return allocate(client.open("database", **DATABASE_OPEN))


def send_write(handle, block, number):
    write, _ = handle.open.write(block_of(number), block * BLOCK, send=False)
    client = handle.client
    return client.connection.send(write, client.session.session_id, client.tree.tree_connect_id, credit_request=DEPTH)


def is_cached(path):
    return int(run("fincore", "--noheadings", "--output=PAGES", path)) > 0


class Disk:
    """A loop device whose image lies on a file system of its own. The page cache of the image is the disk's cache."""

    def __init__(self, directory, mount_point, file_system):
        self.outer_image, self.outer, self.mount_point = directory / "outer.image", directory / "outer", mount_point
        self.outer.mkdir()
        run("truncate", "--size=1G", self.outer_image)
        run("mkfs.xfs", "-q", self.outer_image)
        run("mount", "-o", "loop", self.outer_image, self.outer)
        run("truncate", "--size=400M", self.outer / "image")
        run(f"mkfs.{file_system}", "-q", self.outer / "image")
        self.mount()

    def mount(self):
        run("mount", "-o", "loop", self.outer / "image", self.mount_point)
        device = Path(run("findmnt", "--noheadings", "--output=SOURCE", self.mount_point).strip())
        self.inflight = Path("/sys/block") / device.name / "inflight"

    def unmount(self):
        run("umount", self.mount_point)
        until("the outer file system is free", lambda: not run("losetup", "--associated", self.outer / "image"))
        run("umount", self.outer)

    def writes_in_flight(self):
        return int(self.inflight.read_text().split()[1])

    @contextlib.contextmanager
    def holding_writes(self):
        run("fsfreeze", "--freeze", self.outer)
        try:
            yield
        finally:
            run("fsfreeze", "--unfreeze", self.outer)

    def cut_power(self):
        """The disk forgets all that it was not told to flush."""
        shut_down(self.outer)

    def restore_power(self):
        self.unmount()
        run("mount", "-o", "loop", self.outer_image, self.outer)
        self.mount()


class Database:
    """Writes numbered blocks in a circle, and knows what each block may contain."""

    def __init__(self, cluster, disk):
        self.cluster, self.disk, self.node = cluster, disk, 1
        self.writer = Writer(cluster.client(1), cluster.hosts.address(1), file_name="database", **DATABASE_OPEN)
        self.client = self.writer.client
        self.handle = allocate(self.writer.handle)
        self.numbers = itertools.count(1)
        self.possible = collections.defaultdict(lambda: {0})
        self.acknowledged = 0

    def write_until_disconnected(self):
        pending = collections.deque()
        with contextlib.suppress(SMBException, OSError):
            for number in self.numbers:
                if len(pending) == DEPTH:
                    oldest, request = pending.popleft()
                    self.client.connection.receive(request)
                    self.possible[oldest % BLOCKS] = {oldest}
                    self.acknowledged += 1
                self.possible[number % BLOCKS].add(number)
                pending.append((number, send_write(self.handle, number % BLOCKS, number)))

    @contextlib.contextmanager
    def writing(self):
        """The body must end the connection."""
        writer = threading.Thread(target=self.write_until_disconnected, daemon=True)
        goal = self.acknowledged + random.randint(DEPTH, 4 * DEPTH)
        writer.start()
        until("writes are acknowledged", lambda: self.acknowledged >= goal)
        yield
        writer.join()

    def wait_until_disk_has_all_writes(self):
        """Block devices merge adjacent requests, so the count of the client is the measure."""
        until("the disk holds a write", self.disk.writes_in_flight)
        until("the client has sent all", lambda: len(self.client.connection.outstanding_requests) >= DEPTH)

    def reclaim(self, node):
        self.node = node
        self.writer.reclaim_at(self.cluster.hosts.address(node))

    def fail_over(self):
        """Continues on the next node, and restarts the killed one."""
        victim = self.node
        self.reclaim(victim % len(NODES) + 1)
        self.check()
        self.cluster.kill(victim)
        self.cluster.start(victim)
        self.cluster.await_verdict([victim], "OK")
        self.check()

    def check(self):
        """What was read once must stay, so a write that lands late fails the next check."""
        for first in range(0, BLOCKS, 8):
            content = self.handle.read(first * BLOCK, 8 * BLOCK)
            for block in range(first, first + 8):
                found = content[(block - first) * BLOCK :][:BLOCK]
                # A power cut can tear a write that was not acknowledged, at the borders of pages.
                numbers = set(struct.unpack(f"<{BLOCK // 8}Q", found))
                assert numbers <= self.possible[block], f"block {block}"
                self.possible[block] = numbers


def is_locked(path):
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def assert_no_proof(cluster, node):
    """The other nodes take the release of the one lock as a proof, and the node's next process that of the other."""
    directory = cluster.data_directory(node)
    assert is_locked(directory / "lock")
    assert any(is_locked(path) for path in directory.glob("lives/*.lock"))


@pytest.fixture(params=["xfs", "ext4"])
def database(request, cluster):
    disk = Disk(cluster.directory, cluster.volume, request.param)
    cluster.exits.callback(disk.unmount)
    cluster.create()
    cluster.add_share()
    return Database(cluster, disk)


def test_a_kill_loses_no_acknowledged_block_and_no_write_lands_after_the_proof(database):
    cluster, disk = database.cluster, database.disk
    for hold_seconds in itertools.islice(itertools.cycle([None, 0.1, None, 0.1, 3]), KILLS):
        victim = database.node
        with database.writing():
            if hold_seconds is None:
                cluster.processes[victim].kill()
            else:
                with disk.holding_writes():
                    database.wait_until_disk_has_all_writes()
                    cluster.processes[victim].kill()
                    time.sleep(hold_seconds)
                    assert_no_proof(cluster, victim)
        database.fail_over()
    assert not is_cached(cluster.volume / "database"), "the requests were not direct"


def kill_beside_command_line_reader(database):
    """True if the process has ended while the disk held its writes. It cannot if a submission waits for the journal."""
    cluster, disk = database.cluster, database.disk
    process = cluster.processes[database.node]
    buffer = disk.outer / "buffer"
    buffer.write_bytes(bytes(4096))
    command = [sys.executable, "-c", COMMAND_LINE_READER, f"/proc/{process.pid}/cmdline", buffer]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as reader:
        reader.stdout.readline()
        with database.writing(), disk.holding_writes():
            database.wait_until_disk_has_all_writes()
            reader.stdin.close()
            until("the reader waits", lambda: ") D " in Path(f"/proc/{reader.pid}/stat").read_text())
            process.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(5)
            assert disk.writes_in_flight()
            assert_no_proof(cluster, database.node)
            return process.returncode is not None


def test_there_is_no_proof_while_another_process_delays_the_wait_for_writes(database):
    """A reader of the node's command line keeps the node's memory, and so lets the process end before its writes."""
    for _ in range(20):
        has_ended = kill_beside_command_line_reader(database)
        database.fail_over()
        if has_ended:
            return
    pytest.fail("the process has never ended before its writes")


def test_a_power_cut_loses_no_acknowledged_block(database):
    cluster, disk = database.cluster, database.disk
    for hold_seconds in itertools.islice(itertools.cycle([0, 2]), POWER_CUTS):
        with database.writing():
            if hold_seconds:
                with disk.holding_writes():
                    time.sleep(hold_seconds)
            disk.cut_power()
            for node in NODES:
                cluster.kill(node)
        disk.restore_power()
        for node in NODES:
            cluster.start(node)
        cluster.await_verdict(NODES, "OK")
        database.reclaim(random.choice(NODES))
        database.check()


@pytest.fixture
def sole_node(new_loop_node):
    node = new_loop_node("xfs").create_with_share()
    client = node.client()
    return node, client


@pytest.mark.parametrize(
    ("call", "result"), [("io_setup", "error=ENOSYS"), ("io_setup", "error=EAGAIN"), ("io_submit", "error=EIO")]
)
def test_requests_go_through_the_page_cache_if_the_kernel_refuses_them(sole_node, call, result):
    node, client = sole_node
    handle = open_database(client)
    with node.injected(call, result, None):
        assert handle.read(BLOCK, BLOCK) == block_of(0)
        handle.write(0, block_of(1))
        assert handle.read(0, BLOCK) == block_of(1)
    assert is_cached(node.volume / "database")
    assert ("fs.aio-max-nr" in node.log.read_text()) == (call == "io_setup")


def test_writes_go_through_the_page_cache_if_others_may_write_too(sole_node):
    node, client = sole_node
    handle = client.open("shared", options=UNBUFFERED)
    for number in (1, 2):
        handle.write(0, block_of(number))
    assert is_cached(node.volume / "shared")


def test_a_full_disk_refuses_a_write_into_a_hole(sole_node):
    node, client = sole_node
    handle = client.open("database", **DATABASE_OPEN)
    handle.write((BLOCKS - 1) * BLOCK, block_of(1))
    with (node.volume / "filler").open("wb", 0) as filler:
        for size in (1 << 20, 4096):
            with pytest.raises(OSError, match="No space"):
                while True:
                    filler.write(bytes(size))
    refused(lambda: handle.write(0, block_of(2) * 8), STATUS_DISK_FULL)
    (node.volume / "filler").unlink()
    handle.write(0, block_of(3))
    assert handle.read(0, BLOCK) == block_of(3)


def test_a_frozen_file_system_holds_up_only_the_write(sole_node):
    node, client = sole_node
    handle = open_database(client)
    handle.write(0, block_of(1))
    run("fsfreeze", "--freeze", node.volume)
    try:
        request = send_write(handle, 0, 2)
        client.connection.echo(client.session.session_id, timeout=60)
    finally:
        run("fsfreeze", "--unfreeze", node.volume)
    client.connection.receive(request)
    assert handle.read(0, BLOCK) == block_of(2)
