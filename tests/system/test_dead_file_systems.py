"""A real XFS or ext4 fails under a node. Clients get no answer from it, and keep their persistent handles."""

import contextlib
import fcntl
import os
import socket
import struct
import subprocess
import time

import pytest
from holdclient import Client
from smbprotocol.exceptions import SMBException, SMBResponseException

pytestmark = pytest.mark.root

FS_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2
STATUS_UNEXPECTED_IO_ERROR = 0xC00000E9
# The smallest size that mkfs.xfs accepts. The image is sparse.
IMAGE_BYTES = 300 << 20
# A limit for a node that hangs, not a demand for speed.
TIMEOUT_SECONDS = 120


def run(*command, **options):
    result = subprocess.run([str(word) for word in command], capture_output=True, text=True, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


class LoopNode:
    """A sole node whose volume is a file system in an image."""

    def __init__(self, program, directory, file_system):
        self.program, self.directory = program, directory
        self.image, self.volume, self.config = (directory / name for name in ("image", "volume", "node.toml"))
        self.process = None
        with self.image.open("wb") as image:
            image.truncate(IMAGE_BYTES)
        run(f"mkfs.{file_system}", "-q", self.image)
        self.volume.mkdir()
        with socket.create_server(("127.0.0.1", 0)) as smb, socket.create_server(("127.0.0.1", 0)) as peer:
            self.port, peer_port = smb.getsockname()[1], peer.getsockname()[1]
        self.config.write_text(
            f'[node]\nid = 1\nfolder = "{directory}/node"\n[smb]\nlisten = ["127.0.0.1:{self.port}"]\n'
            f'[cluster]\nlisten = "127.0.0.1:{peer_port}"\n'
            f'[[cluster.peer]]\nid = 1\naddress = "127.0.0.1:{peer_port}"\n'
            f'[[volume]]\nid = 1\npath = "{self.volume}"\n'
        )

    def command(self, *words, **options):
        return run(self.program, *words, "--config", self.config, **options)

    def mount(self):
        run("mount", "-o", "loop", self.image, self.volume)

    def start(self):
        command = ["setpriv", "--pdeathsig", "KILL", self.program, "serve", "--config", self.config]
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        status = [self.program, "status", "--config", self.config]
        while ", serving," not in subprocess.run(status, capture_output=True, text=True).stdout:
            assert time.monotonic() < deadline, (self.directory / "log").read_text()
            time.sleep(0.1)

    def stop_and_unmount(self):
        if self.process:
            self.process.terminate()
            try:
                self.process.wait(TIMEOUT_SECONDS)
            finally:
                self.process.kill()
        # `Path.is_mount` needs a file system that answers.
        if f" {self.volume} " in run("cat", "/proc/self/mounts"):
            run("umount", "--lazy", self.volume)

    def connect(self, client):
        return client.connect("127.0.0.1", timeout=TIMEOUT_SECONDS)

    @contextlib.contextmanager
    def injected(self, calls, result, path):
        """Makes system calls of the node on `path` return `result`, without running them."""
        options = ["-f", "-o", os.devnull, "-P", path, "-e", f"trace={calls}", "-e", f"inject={calls}:{result}"]
        with subprocess.Popen(["strace", *options, "-p", str(self.process.pid)], stderr=subprocess.PIPE) as tracer:
            try:
                assert b"attached" in tracer.stderr.readline()
                yield
            finally:
                tracer.terminate()


@pytest.fixture
def node(program, tmp_path_factory, file_system):
    # The path of the admin socket must be short.
    node = LoopNode(program, tmp_path_factory.mktemp("fs"), file_system)
    try:
        node.mount()
        node.command("cluster", "init")
        node.start()
        node.command("user", "add", "jane", input="secret\n")
        node.command("share", "add", "data")
        yield node
    finally:
        node.stop_and_unmount()
        node.image.unlink()


@pytest.fixture
def handle(node):
    client = node.connect(Client("jane", "secret", "data", node.port))
    handle = client.open("file")
    assert handle.is_persistent()
    handle.write(0, b"acknowledged")
    yield handle
    client.drop()


def shut_down(volume):
    root = os.open(volume, os.O_RDONLY)
    try:
        fcntl.ioctl(root, FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
    finally:
        os.close(root)


def abort(volume):
    run("mount", "-o", "remount,abort", volume)


def fail_journal(volume):
    """Takes the disk away under a transaction. ext4 does not notice that until it begins the next one."""
    device = run("findmnt", "--noheadings", "--output", "SOURCE", volume).strip()
    (volume / "uncommitted").mkdir()
    os.truncate(volume.with_name("image"), 4096)
    run("losetup", "--set-capacity", device)
    # This commits the transaction. Whether it reports the failure depends on the kernel.
    subprocess.run(["sync", "--file-system", volume], capture_output=True)


def assert_no_answer(request):
    with pytest.raises((SMBException, OSError)) as failure:
        request()
    assert not isinstance(failure.value, SMBResponseException), "the client has got an error status"


def assert_handle_returns(node, handle):
    node.stop_and_unmount()
    node.mount()
    node.start()
    handle.reconnect(node.connect(handle.client))
    assert handle.read(0, 12) == b"acknowledged"


REQUESTS = {
    "read": lambda handle: handle.read(0, 12),
    "write": lambda handle: handle.write(12, b"more"),
    "create": lambda handle: handle.client.open("new"),
    "close": lambda handle: handle.open.close(get_attributes=True),
}


@pytest.mark.parametrize(
    ("file_system", "fault", "name"),
    [
        ("xfs", shut_down, "read"),
        ("xfs", shut_down, "create"),
        ("xfs", shut_down, "close"),
        ("ext4", shut_down, "read"),
        ("ext4", abort, "write"),
    ],
)
def test_a_dead_file_system_gives_no_answer_and_costs_no_handle(node, handle, fault, name):
    fault(node.volume)
    assert_no_answer(lambda: REQUESTS[name](handle))
    assert_handle_returns(node, handle)


@pytest.mark.parametrize(("file_system", "fault"), [("xfs", shut_down), ("ext4", abort), ("ext4", fail_journal)])
def test_a_sync_that_returns_0_on_a_dead_file_system_is_not_acknowledged(node, handle, fault):
    with node.injected("fsync,fdatasync", "retval=0", node.volume / "file"):
        handle.open.flush()
        fault(node.volume)
        assert_no_answer(handle.open.flush)


@pytest.mark.parametrize("file_system", ["ext4"])
def test_an_error_of_one_file_is_answered(node, handle):
    with node.injected("pread64,preadv2", "error=EIO", node.volume / "file"):
        with pytest.raises(SMBResponseException) as failure:
            handle.read(0, 12)
    assert failure.value.status == STATUS_UNEXPECTED_IO_ERROR
    assert handle.read(0, 12) == b"acknowledged"
