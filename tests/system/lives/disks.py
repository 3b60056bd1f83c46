"""What happens to a file system beneath Holdfast, and what root finds there."""

import contextlib
import errno
import mmap
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path

from ..processes import run
from ..waiting import until


class Ballast:
    """Takes all free space. The file has no name, so no backup has to copy it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.descriptor = os.open(directory, os.O_TMPFILE | os.O_WRONLY)
        size, piece = 0, 64 << 20
        while piece >= 4096:
            try:
                os.posix_fallocate(self.descriptor, size, piece)
                size += piece
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                piece //= 4

    def release(self) -> None:
        os.ftruncate(self.descriptor, 0)
        os.fsync(self.descriptor)
        os.close(self.descriptor)
        if run("stat", "--file-system", "--format=%T", self.directory) == "btrfs\n":
            until("btrfs can use the empty chunks for metadata", self.has_unallocated_space)

    def has_unallocated_space(self) -> bool:
        """The sync wakes the thread that would otherwise free the chunks within half a minute."""
        run("btrfs", "filesystem", "sync", self.directory)
        usage = run("btrfs", "filesystem", "usage", "--mbytes", self.directory)
        return float(re.search(r"Device unallocated:\s*([\d.]+)", usage)[1]) > 128


def sync(directory: Path) -> None:
    run("sync", "--file-system", directory)


def used_bytes(directory: Path) -> int:
    sync(directory)
    space = os.statvfs(directory)
    return (space.f_blocks - space.f_bfree) * space.f_frsize


def damage(image: Path, mount: Path, content: bytes) -> None:
    """Changes a bit wherever the image has `content`, and drops what the kernel has cached of the files."""
    sync(mount)
    with image.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        for start, end in data_ranges(file.fileno()):
            while (start := mapped.find(content, start, end)) >= 0:
                mapped[start] ^= 1
    for descriptor in open_files(mount):
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def data_ranges(descriptor: int) -> Iterator[tuple[int, int]]:
    end = 0
    while True:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return
        end = os.lseek(descriptor, start, os.SEEK_HOLE)
        yield start, end


def open_files(top: Path) -> Iterator[int]:
    """A descriptor of each regular file, however long its path is."""
    for _, _, names, directory in os.fwalk(top):
        for name in names:
            # The site deletes expired copies, and the node its temporary files.
            with contextlib.suppress(FileNotFoundError):
                if stat.S_ISREG(os.lstat(name, dir_fd=directory).st_mode):
                    with open(os.open(name, os.O_RDONLY, dir_fd=directory), "rb") as file:
                        yield file.fileno()
