"""Appends to open files on a mount until it is told to stop: the program that `KernelMount` runs in the kernel client.

Every call must succeed, except that fsync is repeated after EAGAIN. In the end, the files must hold each line once,
and have the inode numbers of the beginning."""

import argparse
import os
import pathlib
import subprocess
import time

MOUNT = pathlib.Path("/mnt/share")
# The directory that the kernel client shares with its host.
SIGNALS = pathlib.Path("/run/share")
FILES = 3
PAUSE_SECONDS = 0.05
SYNC_REPEATS_MAX = 200


def line(number: int) -> bytes:
    return f"line {number:08}\n".encode()


def inode_numbers(directory: pathlib.Path) -> dict[str, int]:
    return {path.name: path.stat().st_ino for path in [directory, *directory.iterdir()]}


def sync(descriptor: int) -> None:
    """Linux 6.1 returns EAGAIN for a FLUSH that meets the end of its connection, or the reconnect."""
    for _ in range(SYNC_REPEATS_MAX):
        try:
            return os.fsync(descriptor)
        except BlockingIOError:
            print("kernel mount: fsync is repeated after EAGAIN", flush=True)
            time.sleep(PAUSE_SECONDS)
    os.fsync(descriptor)


def append_until_stopped(descriptors: list[int]) -> int:
    """Returns the number of lines in each file."""
    lines = 0
    while not (SIGNALS / "stop").exists():
        for descriptor in descriptors:
            os.write(descriptor, line(lines))
            sync(descriptor)
        lines += 1
        (SIGNALS / "lines.new").write_text(str(lines))
        (SIGNALS / "lines.new").replace(SIGNALS / "lines")
        time.sleep(PAUSE_SECONDS)
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("share", help="//SERVER/SHARE")
    parser.add_argument("options", help="for mount")
    arguments = parser.parse_args()
    mount = ["mount", "-t", "cifs", arguments.share, str(MOUNT), "-o", arguments.options]
    MOUNT.mkdir()
    subprocess.run(mount, check=True)
    directory = MOUNT / "mounted"
    directory.mkdir()
    paths = [directory / f"log{number}" for number in range(FILES)]
    descriptors = [os.open(path, os.O_CREAT | os.O_WRONLY) for path in paths]
    inodes_before = inode_numbers(directory)

    lines = append_until_stopped(descriptors)
    for descriptor in descriptors:
        os.close(descriptor)
    assert inode_numbers(directory) == inodes_before, "the inode numbers have changed"
    for path in paths:
        assert path.read_bytes() == b"".join(map(line, range(lines))), f"{path} differs from what was written"
    print(f"kernel mount: {lines} lines in each of {FILES} open files, none lost")


if __name__ == "__main__":
    main()
