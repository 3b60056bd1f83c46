"""A real file system loses power after each kind of change. Its disk has all that the default share acknowledged."""

import os
import struct
import time

import pytest
from smbprotocol.open import CreateDisposition, CreateOptions

from .file_changes import (
    DISPOSITION,
    END_OF_FILE,
    EXTENDED_ATTRIBUTES,
    HIDDEN,
    LINK,
    NORMAL,
    SYSTEM,
    YEAR_2001,
    create_old_file,
    give_name,
    open_file,
    set_basic,
    set_info,
)
from .loop_node import IN_SUBVOLUME
from .processes import run

pytestmark = pytest.mark.root


def on_open(change, suffix=""):
    """A change through one open. The power is cut before its CLOSE."""
    return lambda client, name: change(open_file(client, name + suffix))


def write_twice_and_close(suffix):
    def change(client, name):
        handle = open_file(client, name + suffix)
        handle.write(0, b"first")
        # The kernel's clock for file times advances only with its tick.
        time.sleep(0.05)
        handle.write(5, b"second")
        handle.close()

    return change


def save_by_renaming(client, name):
    new = open_file(client, f"{name}.new")
    new.write(0, b"saved")
    give_name(open_file(client, name), f"{name}.old")
    give_name(new, name)


def replace_by_renaming(client, name):
    new = open_file(client, f"{name}.new")
    new.write(0, b"saved")
    set_basic(new, SYSTEM)
    give_name(new, name, replace=True)


def rename_new_directory(client, name):
    directory = open_file(client, f"{name}.new", options=CreateOptions.FILE_DIRECTORY_FILE, lease=None)
    set_basic(directory, HIDDEN)
    give_name(directory, f"{name}.directory")


def link_after_change(handle):
    set_basic(handle, SYSTEM)
    give_name(handle, f"{handle.name}.link", LINK)


def overwrite(client, name):
    handle = open_file(client, name)
    set_basic(handle, NORMAL)
    handle.close()
    open_file(client, name, disposition=CreateDisposition.FILE_OVERWRITE)


def delete(handle):
    set_info(handle, DISPOSITION, b"\1")
    handle.close()


CHANGES = {
    "create": lambda client, name: open_file(client, f"{name}.new"),
    "overwrite": overwrite,
    "write": on_open(lambda handle: handle.write(0, b"new")),
    "append": on_open(lambda handle: handle.write(8192, b"new")),
    "write_twice_and_close": write_twice_and_close(""),
    "write_small_stream": on_open(lambda handle: handle.write(0, b"new"), ":small"),
    "write_large_stream": on_open(lambda handle: handle.write(0, b"new"), ":large"),
    "write_large_stream_twice_and_close": write_twice_and_close(":large"),
    "truncate": on_open(lambda handle: set_info(handle, END_OF_FILE, struct.pack("<Q", 100))),
    "truncate_large_stream": on_open(lambda handle: set_info(handle, END_OF_FILE, struct.pack("<Q", 100)), ":large"),
    "set_times_and_attributes": on_open(lambda handle: set_basic(handle, SYSTEM, YEAR_2001 + 10**9)),
    "set_extended_attribute": on_open(lambda it: set_info(it, EXTENDED_ATTRIBUTES, b"\0\0\0\0\0\1\1\0A\0v")),
    "rename": on_open(lambda handle: give_name(handle, f"{handle.name}.renamed")),
    "save_by_renaming": save_by_renaming,
    "replace_by_renaming": replace_by_renaming,
    "rename_new_directory": rename_new_directory,
    "link": on_open(link_after_change),
    "delete": on_open(delete),
}


def describe(volume, name):
    """What the host sees of a change's files. Extended attributes hold the DOS attributes and the creation time."""
    found = set()
    for path in [*volume.glob(f"{name}*"), *volume.glob(f"data/{name}*")]:
        found |= {(path.name, key, os.getxattr(path, key)) for key in os.listxattr(path)}
        if path.is_file():
            found |= {(path.name, "time", path.stat().st_mtime_ns), (path.name, "content", path.read_bytes())}
    for path in volume.glob(".holdfast-streams/*/*"):
        found.add((f"{path.parent.name}/{path.name}", "stream", path.read_bytes()))
    return found


@pytest.mark.parametrize(("file_system", "share"), [("xfs", ()), ("ext4", ()), ("btrfs", ()), ("btrfs", IN_SUBVOLUME)])
def test_a_power_cut_undoes_nothing_that_was_acknowledged(new_loop_node, file_system, share):
    acknowledged = {}
    node = new_loop_node(file_system).create_with_share(*share)
    client = node.client()
    for kind, change in CHANGES.items():
        name = f"{kind}-"
        create_old_file(client, name)
        run("sync", "--file-system", node.volume)
        change(client, name)
        # The image has only what the file system has written to its disk.
        run("cp", "--sparse=always", node.image, node.directory / kind)
        acknowledged[kind] = describe(node.volume, name)
    client.drop()
    node.stop_and_unmount()
    undone = []
    for kind in CHANGES:
        run("mount", "-o", "loop", node.directory / kind, node.volume)
        try:
            recovered = describe(node.volume, f"{kind}-")
        finally:
            run("umount", node.volume)
        # The file of a removed stream may return. Nothing leads to it, and it is collected later.
        returned = {fact for fact in recovered - acknowledged[kind] if fact[1] != "stream"}
        lost = acknowledged[kind] - recovered
        undone += sorted({f"{kind}: {what} of {file}" for file, what, _ in lost | returned})
    assert not undone, "\n".join(undone)
