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

    def add_volatile_cache(self, flush_milliseconds: int) -> None:
        """Writes stay in the host's memory until a flush, which takes this long. A power cut loses them.

        The cache is the page cache of the device, below a loop device. It lasts until the next boot.
        """
        loop = self.run_on_host(f"losetup --find --show {self.device}")
        self.hang()
        self.run_on_host(f"blockdev --flushbufs {self.device}; blockdev --flushbufs {loop}")
        self.map_to(f"delay {loop} 0 0 {loop} 0 0 {loop} 0 {flush_milliseconds}")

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
        with self.file.open("r+b") as file:
            file.seek(self.offset_of(data))
            file.write(bytes(len(data)))

    def find(self, data: bytes) -> int:
        with self.file.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as content:
            return content.find(data)

    def offset_of(self, data: bytes) -> int:
        offset = self.find(data)
        assert offset >= 0, f"{self.file.name} lacks the data"
        return offset

    def contains(self, data: bytes) -> bool:
        return self.find(data) >= 0

    def read(self, offset: int, length: int) -> bytes:
        """What a power cut would leave now."""
        with self.file.open("rb") as file:
            file.seek(offset)
            return file.read(length)
