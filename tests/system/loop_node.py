"""A sole node on a real file system of its own, which a test can break. Needs root."""

import contextlib
import os
import socket
import subprocess
import time

# The smallest size that mkfs.xfs accepts. The image is sparse.
IMAGE_BYTES = 300 << 20
# A limit for a node that hangs, not a demand for speed.
TIMEOUT_SECONDS = 120
# With these options, a share on btrfs is a subvolume.
IN_SUBVOLUME = ("--path", "data", "--create-directory", "--size-limit", "100MiB")


def run(*command, **options):
    result = subprocess.run([str(word) for word in command], capture_output=True, text=True, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


class LoopNode:
    """A sole node whose volume is a file system in an image."""

    def __init__(self, program, directory, file_system, image_bytes=IMAGE_BYTES):
        self.program, self.directory = program, directory
        self.image, self.volume, self.config = (directory / name for name in ("image", "volume", "node.toml"))
        self.process = None
        with self.image.open("wb") as image:
            image.truncate(image_bytes)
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

    def attempt(self, *words, **options):
        line = [str(word) for word in (self.program, *words, "--config", self.config)]
        return subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)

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
        """Makes system calls of the node on `path`, or on any, return `result`, without running them."""
        options = [
            "-f",
            "-o",
            os.devnull,
            *(["-P", path] if path else []),
            "-e",
            f"trace={calls}",
            "-e",
            f"inject={calls}:{result}",
        ]
        with subprocess.Popen(["strace", *options, "-p", str(self.process.pid)], stderr=subprocess.PIPE) as tracer:
            try:
                assert b"attached" in tracer.stderr.readline()
                yield
            finally:
                tracer.terminate()


@contextlib.contextmanager
def empty_loop_node(program, directory, file_system, image_bytes=IMAGE_BYTES):
    """`directory` must have a short path, for the admin socket."""
    node = LoopNode(program, directory, file_system, image_bytes)
    try:
        node.mount()
        node.command("cluster", "init")
        node.start()
        yield node
    finally:
        node.stop_and_unmount()
        node.image.unlink()


@contextlib.contextmanager
def loop_node(program, directory, file_system, *share_options, image_bytes=IMAGE_BYTES):
    """The node serves the share "data" to "jane"."""
    with empty_loop_node(program, directory, file_system, image_bytes) as node:
        node.command("user", "add", "jane", input="secret\n")
        node.command("share", "add", "data", *share_options)
        yield node
