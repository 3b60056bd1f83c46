"""A host's disk, and its faults. The host reaches the disk through the device mapper, whose table makes the fault."""

import mmap
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

SIZE = 512 << 20
# A fault does not wait for the file system, or for udev, which would read the disk.
AT_ONCE = "--nolockfs --noudevsync"


def copy_sparse(source: Path, destination: Path) -> None:
    subprocess.run(["cp", "--sparse=always", source, destination], check=True)


@dataclass
class Disk:
    # The name of the mapping in the host.
    name: str
    # The device below the mapping.
    device: str
    # The content, on this machine.
    file: Path
    run_on_host: Callable[[str], str]
    size: int = SIZE

    def create_if_missing(self) -> None:
        if not self.file.exists():
            with self.file.open("xb") as content:
                content.truncate(self.size)

    def hang(self) -> None:
        """Requests wait until the next change, which then decides their result."""
        self.run_on_host(f"dmsetup suspend {AT_ONCE} {self.name}")

    def fail(self) -> None:
        self.map_to("error")

    def slow_down(self, milliseconds: int) -> None:
        self.map_to(f"delay {self.device} 0 {milliseconds}")

    def work(self) -> None:
        self.map_to(f"linear {self.device} 0")

    def map_to(self, target: str) -> None:
        table = f"0 {self.file.stat().st_size // 512} {target}"
        self.run_on_host(f"dmsetup load {self.name} --table '{table}'; dmsetup resume {AT_ONCE} {self.name}")

    def erase(self) -> None:
        """For a disk that has failed, or whose host is off."""
        length = str(self.file.stat().st_size)
        subprocess.run(["fallocate", "--punch-hole", "--length", length, self.file], check=True)

    def replace(self) -> None:
        """Puts an empty disk in the place of one that has failed."""
        self.erase()
        self.work()

    def take_snapshot(self) -> Path:
        snapshot = self.file.with_name(f"{self.file.name}.snapshot")
        subprocess.run(["cp", "--sparse=always", self.file, snapshot], check=True)
        return snapshot

    def restore(self, snapshot: Path) -> None:
        """For a disk whose host is off."""
        snapshot.replace(self.file)

    def damage(self, data: bytes) -> None:
        """Changes the first occurrence of the data, behind the back of the host."""
        with self.file.open("r+b") as file, mmap.mmap(file.fileno(), 0) as content:
            offset = content.find(data)
            assert offset >= 0, f"{self.file.name} lacks the data"
            content[offset : offset + len(data)] = bytes(len(data))

    def contains(self, data: bytes) -> bool:
        with self.file.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as content:
            return content.find(data) >= 0
