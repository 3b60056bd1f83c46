"""A sole node on a real file system of its own, which a test can break. Needs root."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from holdclient import ALL_CAPABILITIES, Client

from .cluster import Cluster
from .processes import run
from .waiting import PATIENCE_SECONDS, until

NODE = 1
SHARE = "data"
# The smallest size that mkfs.xfs accepts. The image is sparse.
IMAGE_BYTES = 300 << 20
# A share in a plain directory, also on btrfs. `create_with_share` makes that directory.
IN_DIRECTORY = ("--path", "data")
# With these options, a share on btrfs is a subvolume with a quota.
IN_SUBVOLUME = ("--path", "data", "--create-directory", "--size-limit", "100MiB")


class LoopNode:
    """A cluster of one node, whose volume is a file system in an image."""

    def __init__(self, cluster: Cluster, file_system: str, image_bytes: int) -> None:
        self.cluster = cluster
        self.program = cluster.programs[NODE]
        self.directory = cluster.directory
        self.volume = cluster.volume
        self.config = cluster.config(NODE)
        self.log = cluster.log(NODE)
        self.port = cluster.hosts.smb_port
        self.image = cluster.directory / "image"
        self.mount_options = "loop"
        run("truncate", "--size", image_bytes, self.image)
        run(f"mkfs.{file_system}", "-q", self.image)
        self.mount()
        cluster.exits.callback(self.unmount)

    def create(self) -> Self:
        self.cluster.initialize()
        self.start()
        return self

    def create_with_share(self, *share_options: str) -> Self:
        self.create()
        if share_options[:2] == IN_DIRECTORY and "--create-directory" not in share_options:
            self.make_directory("data")
        self.cluster.add_share(*share_options, name=SHARE)
        return self

    def make_directory(self, path: str) -> None:
        """A plain directory of the node's user. On btrfs, `share add` would make a subvolume."""
        owner = self.volume.stat()
        (self.volume / path).mkdir(exist_ok=True)
        os.chown(self.volume / path, owner.st_uid, owner.st_gid)

    def command(self, *words, **options) -> str:
        return self.cluster.administer(NODE, *words, **options).stdout

    def attempt(self, *words, **options) -> subprocess.CompletedProcess:
        """The errors are part of `stdout`."""
        return self.cluster.run(NODE, *words, stderr=subprocess.STDOUT, **options)

    def mount(self) -> None:
        run("mount", "-o", self.mount_options, self.image, self.volume)

    def unmount(self) -> None:
        # `Path.is_mount` needs a file system that answers.
        if f" {self.volume} " in run("cat", "/proc/self/mounts"):
            run("umount", "--lazy", self.volume)

    def cut_power(self) -> None:
        """The volume loses what the kernel has not written to its disk."""
        disk = self.directory / "disk"
        run("cp", "--sparse=always", self.image, disk)
        self.unmount()
        disk.rename(self.image)
        # Another program's mount namespace may keep the old disk mounted.
        if (
            run("blkid", "-o", "value", "-s", "TYPE", self.image).strip() == "xfs"
            and "nouuid" not in self.mount_options
        ):
            self.mount_options += ",nouuid"
        self.mount()

    def start(self) -> None:
        self.cluster.start(NODE)
        until("the node serves", lambda: ", serving," in self.attempt("status").stdout)

    def stop_and_unmount(self) -> None:
        self.cluster.stop(NODE)
        self.unmount()

    def client(self, share: str = SHARE) -> Client:
        return self.cluster.client(NODE, ALL_CAPABILITIES, share)

    def connect(self, client: Client) -> Client:
        return client.connect(self.cluster.hosts.address(NODE), timeout=PATIENCE_SECONDS)

    @contextlib.contextmanager
    def injected(self, calls: str, result: str, path: Path | None) -> Iterator[subprocess.Popen]:
        """Makes system calls of the node on `path`, or on any, return `result`, without running them."""
        options = ["-f", "-o", os.devnull, *(["-P", path] if path else []), "-p", str(self.cluster.processes[NODE].pid)]
        options += ["-e", f"trace={calls}", "-e", f"inject={calls}:{result}"]
        with subprocess.Popen(["strace", *options], stderr=subprocess.PIPE) as tracer:
            try:
                assert b"attached" in tracer.stderr.readline()
                yield tracer
            finally:
                tracer.terminate()
