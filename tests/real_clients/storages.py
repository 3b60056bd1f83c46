"""What only some file systems can do: files that share their room, and snapshots; and a disk below a share. Samba's clients against
clusters whose files lie on XFS, btrfs and ext4, each in an image of its own. Needs root, for the mounts."""
import argparse
import contextlib
import datetime
import fcntl
import os
import pathlib
import re
import signal
import struct
import subprocess
import sys
import tempfile
import time

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path.insert(0, str(TESTS / "clients"))

from devcluster import DevCluster, binary
from smbtools import Smbclient, run

MAKE = {"xfs": ["mkfs.xfs", "-q"], "btrfs": ["mkfs.btrfs", "-q"], "ext4": ["mkfs.ext4", "-q"]}
IMAGE_BYTES = 1 << 30
# Stops a file system as a power cut does: nothing is written any more.
FS_IOC_SHUTDOWN, WITHOUT_JOURNAL_FLUSH = 0x8004587D, 2
# Nothing is compressed, and the tests of Samba's bugs ask for what is on Samba's own test servers.
MAY_SKIP = re.compile(r"compress|bug1\d+")


@contextlib.contextmanager
def mounted(kind):
    """A new file system; temporary folders are made on it."""
    with tempfile.TemporaryDirectory(prefix=f"holdfast-{kind}-") as folder:
        folder = pathlib.Path(folder)
        image, mount = folder / "image", folder / "mount"
        mount.mkdir()
        with open(image, "wb") as file:
            file.truncate(IMAGE_BYTES)
        run(*MAKE[kind], image)
        run("mount", "-o", "loop", image, mount)
        try:
            yield mount
        finally:
            run("umount", mount)


def controls(mount):
    """Samba's tests of controls: sparse files, trims, copies, extents that two files share."""
    logs = mount / "logs"
    run(sys.executable, TESTS / "smbtorture" / "run.py", "--suite", "ioctl", "--shared-extents", "--jobs", 4,
        "--logs", logs, env={**os.environ, "TMPDIR": str(mount)})
    skipped = [log.stem for log in logs.iterdir() if re.search(r"^skip", log.read_text(), re.MULTILINE)]
    skipped = [name for name in skipped if not MAY_SKIP.search(name)]
    if skipped:
        raise AssertionError(f"skipped: {', '.join(sorted(skipped))}")


def change_volume(cluster, lines):
    """Restarts a cluster of one node with other settings of its volume."""
    settings = cluster.node_dir(1) / "node.toml"
    text, changed = re.subn(r"(\[\[volume\]\]\nid = 1\n)path = .*", rf"\1{lines}", settings.read_text())
    if changed != 1:
        raise AssertionError(f"no volume in {settings}:\n{text}")
    settings.write_text(text)
    # It is started again, with the settings as they are now.
    before = cluster.pid(1)
    os.kill(before, signal.SIGTERM)
    while cluster.pid(1) == before:
        time.sleep(0.05)
    # The new volume has no mark yet, so the node waits.
    adopt = [binary(), "cluster", "adopt-volume", "1", "--yes", "--node-dir", cluster.node_dir(1)]
    while subprocess.run(adopt, check=False, capture_output=True).returncode != 0:
        time.sleep(0.2)
    cluster.wait_all()


def new_names_after_power_cut(mount):
    """Files and folders that a continuously available share has created keep their attributes through a power cut."""
    volume = mount / "cut"
    volume.mkdir()

    def attributes():
        return {name: {key: os.getxattr(volume / name, key) for key in os.listxattr(volume / name)}
                for name in ("folder", "folder/file")}

    with DevCluster(nodes=1) as cluster:
        change_volume(cluster, f'path = "{volume}"')
        empty = cluster.dir / "empty"
        empty.touch()
        Smbclient.of(cluster, 1).do("mkdir folder", f"put {empty} folder\\file")
        before = attributes()
        root = os.open(mount, os.O_RDONLY)
        fcntl.ioctl(root, FS_IOC_SHUTDOWN, struct.pack("I", WITHOUT_JOURNAL_FLUSH))
        os.close(root)
    run("umount", mount)
    run("mount", "-o", "loop", mount.with_name("image"), mount)
    if not all(before.values()) or attributes() != before:
        raise AssertionError(f"before the power cut: {before}\nafterwards: {attributes()}")


def versions(mount):
    """A snapshot is seen as a previous version."""
    volume, name = mount / "volume", "%Y-%m-%dT%H%M%SZ"
    run("btrfs", "subvolume", "create", volume)
    tempfile.tempdir = str(mount)
    with DevCluster(nodes=1) as cluster:
        change_volume(cluster, f'path = "{volume}"\nsnapshots = ".past/{name}"')
        client = Smbclient.of(cluster, 1)
        here = cluster.dir / "file"
        here.write_text("as it was")
        client.do(f"put {here} file")
        (volume / ".past").mkdir()
        made = datetime.datetime.now(datetime.UTC)
        run("btrfs", "subvolume", "snapshot", "-r", volume, volume / ".past" / made.strftime(name))
        here.write_text("as it is")
        client.do(f"put {here} file")
        token = made.strftime("@GMT-%Y.%m.%d-%H.%M.%S")
        told = client.do("allinfo file")
        if token not in told:
            raise AssertionError(f"no {token} in:\n{told}")
        for path, content in [("file", "as it is"), (f"{token}\\file", "as it was")]:
            client.do(f"get {path} {here}")
            if here.read_text() != content:
                raise AssertionError(f"{path}: {here.read_text()}")
    tempfile.tempdir = None


def disk_below(mount):
    """Another file system is mounted below a share: a folder like any other, whichever node serves it."""
    with DevCluster(nodes=2) as cluster:
        disk, here = cluster.dir / "cluster" / "volume" / "disk", cluster.dir / "file"
        disk.mkdir()
        run("mount", "--bind", mount, disk)
        try:
            first, second = (Smbclient.of(cluster, node) for node in (1, 2))
            here.write_text("on the other disk")
            first.do("mkdir disk\\folder", f"put {here} disk\\folder\\file", f"put {here} file")
            here.unlink()
            second.do(f"get disk\\folder\\file {here}")
            if (mount / "folder" / "file").read_text() != here.read_text():
                raise AssertionError("the file is not on the other disk")
            count, size = re.search(r"(\d+) blocks of size (\d+)", second.do("cd disk", "ls")).groups()
            if int(count) * int(size) > IMAGE_BYTES:
                raise AssertionError(f"the room of another disk is told: {count} blocks of {size} bytes")
            try:
                second.do("rename file disk\\file")
            except AssertionError as refused:
                if "NT_STATUS_NOT_SAME_DEVICE" not in str(refused):
                    raise
            else:
                raise AssertionError("a file was moved to another disk without being copied")
            first.do("deltree disk\\folder")
        finally:
            run("umount", disk)


def main():
    argparse.ArgumentParser(description=__doc__).parse_args()
    if os.geteuid() != 0 or not pathlib.Path("/dev/loop-control").exists():
        print("left out: nothing can be mounted without root and loop devices")
        return
    checks = {
        "xfs": [controls, disk_below, new_names_after_power_cut],
        "btrfs": [controls, versions],
        "ext4": [new_names_after_power_cut],
    }
    for kind, of_kind in checks.items():
        with mounted(kind) as mount:
            for check in of_kind:
                check(mount)
                print(f"{kind}: {check.__doc__}", flush=True)


if __name__ == "__main__":
    main()
