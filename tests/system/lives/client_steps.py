"""What SMB clients do, up to the limits of docs/limits.md."""

import struct

from access_lists import allow
from file_controls import DUPLICATE_EXTENTS, SET_SPARSE, control, set_size

from ..file_changes import EXTENDED_ATTRIBUTES, HIDDEN, LINK, NORMAL, SYSTEM, YEAR_2001, give_name, set_basic, set_info
from .case import step
from .life import FOLDERS, SHARES, Life
from .share import ABSENT, STATUS_DISK_FULL, Share, SharePath, is_plain_directory, tolerating

MIB = 1 << 20
SET_REPARSE_POINT, SET_ZERO_DATA = 0x900A4, 0x980C8
SYMBOLIC_LINK_TAG = 0xA000000C
NAMES = {
    "plain": "plan.odt",
    "shell": "-rf $(x) 'y' #%&[a]{b};",
    "unicode": "Übersicht e\u0301 \U0001f600 \u202e",
    # Linux and macOS clients send `12:30*?\` and a line feed like this.
    "translated": "12\uf02230\uf021\uf025\uf026\uf00a",
    "latin1": "caf\uefe9",
    "trailing": " dot. ",
    "longest": "n" * 255,
    "internal": ".holdfast-streams.txt",
}
PLACE = {"share": tuple(SHARES), "folder": tuple(FOLDERS)}
FILE = {**PLACE, "name": tuple(NAMES)}
# The directories of a long path, and the bytes of each name. Linux takes 4,095 bytes in one call.
# In the deepest folder, the longest path has the 255 directories that the server allows.
PATH_SHAPES = {"long": (17, 255), "longest": (249, 255)} | {f"near{width}": (16, width) for width in range(245, 256)}
THIN_DISK_BYTES = 96 * MIB


def file_path(folder: str, name: str) -> SharePath:
    return (*FOLDERS[folder], NAMES[name])


@step(3, **FILE, size=(5000, 0, 1, 70_000, MIB), offset=(0, 0, 4095, 3 * MIB))
def write(life: Life, share, folder, name, size, offset):
    with life.working_in(share) as client, client.create(file_path(folder, name)) as handle:
        if size:
            handle.write(offset, life.dice.randbytes(size))


@step(**FILE, size=(0, 100, 4096, 2 * MIB))
def resize(life: Life, share, folder, name, size):
    with life.working_in(share) as client, client.create(file_path(folder, name)) as handle:
        set_size(handle, size)


@step(**FILE)
def overwrite_unnoticed(life: Life, share, folder, name):
    """Keeps the size and the times, as some editors and all ransomware do."""
    with life.working_in(share) as client, client.create(file_path(folder, name)) as handle:
        handle.write(0, life.dice.randbytes(3000))
        set_basic(handle, 0, YEAR_2001)


@step(2, **FILE, shape=("large", "small", "many", "deleted") * 6 + ("most",), of=("file", "file", "folder"))
def write_streams(life: Life, share, folder, name, shape, of):
    """A stream above 1 KiB is stored outside its folder. `most` fills the list of names, which is slow."""
    sizes = {"large": [MIB, 1025], "small": [0, 1024], "many": [10, 2000] * 6, "most": [1] * 300, "deleted": [5000]}
    path = file_path(folder, name) if of == "file" else FOLDERS[folder]
    with life.working_in(share) as client, tolerating(STATUS_DISK_FULL):
        with client.create(file_path(folder, name)):
            pass
        for number, size in enumerate(sizes[shape]):
            with client.create(path, f":{number}" + "長" * 70 * (shape == "most")) as handle:
                set_size(handle, size)
                if size:
                    handle.write(0, life.dice.randbytes(size))
        if shape == "deleted":
            client.delete(path, ":0")


@step(**FILE, entries=(1, 3, 100), of=("file", "folder"))
def set_acl(life: Life, share, folder, name, entries, of):
    others = [(f"S-1-5-21-1-2-3-{life.dice.randrange(1000, 1 << 30)}", 0x120089) for _ in range(entries)]
    with life.working_in(share) as client:
        with client.create(file_path(folder, name)):
            pass
        path = file_path(folder, name) if of == "file" else FOLDERS[folder]
        allow(client.client, "\\".join(path), ("S-1-5-11", 0x1F01FF), *others)


@step(**FILE, year=(2001, 1602, 1903, 1969, 2040, 2400), attributes=(HIDDEN, NORMAL, HIDDEN | SYSTEM))
def set_metadata(life: Life, share, folder, name, year, attributes):
    time = (year - 1601) * 365 * 86_400 * 10**7 + 1_234_567
    with life.working_in(share) as client, client.create(file_path(folder, name)) as handle:
        set_info(handle, EXTENDED_ATTRIBUTES, struct.pack("<IBBH", 0, 0, 4, 8) + b"NOTE\0" + life.dice.randbytes(8))
        set_basic(handle, attributes, time)


@step(3, **PLACE, at=(50, 50, 0, 1))
def trim_thin_disk(life: Life, share, folder, at):
    """Creates the disk the first time, and trims a MiB of it later."""
    path = (*FOLDERS[folder], "thin.vhdx")
    with life.working_in(share) as client:
        is_new = not client.exists(path)
        with client.create(path) as handle:
            if is_new:
                control(handle, SET_SPARSE)
                set_size(handle, THIN_DISK_BYTES)
                for offset in (0, MIB, 2 * MIB, 50 * MIB):
                    handle.write(offset, life.dice.randbytes(64 << 10))
            else:
                control(handle, SET_ZERO_DATA, struct.pack("<QQ", at * MIB, (at + 1) * MIB))


@step(**FILE, to=tuple(FOLDERS))
def clone(life: Life, share, folder, name, to):
    size = 128 << 10
    with life.working_in(share) as client, client.create(file_path(folder, name)) as source:
        source.write(0, life.dice.randbytes(size))
        with client.create((*FOLDERS[to], "clone")) as target:
            set_size(target, size)
            control(target, DUPLICATE_EXTENTS, source.file_id + struct.pack("<QQQ", 0, 0, size))


@step(**FILE, to=tuple(FOLDERS))
def link(life: Life, share, folder, name, to):
    new = (*FOLDERS[to], "hard link")
    with life.working_in(share) as client:
        client.make_directories(new[:-1])
        if client.exists(new):
            client.delete(new)
        with client.create(file_path(folder, name)) as handle:
            give_name(handle, "\\".join(new), LINK)


@step(**PLACE, to=("sibling", "parent", "nothing"))
def link_symbolically(life: Life, share, folder, to):
    target = {"sibling": NAMES["plain"], "parent": "..", "nothing": r"no\where"}[to].encode("utf-16-le")
    body = struct.pack("<HHHHI", 0, len(target), len(target), len(target), 1) + 2 * target
    path = (*FOLDERS[folder], "symbolic link")
    with life.working_in(share) as client:
        if client.exists(path):
            client.delete(path)
        with client.create(path) as handle:
            control(handle, SET_REPARSE_POINT, struct.pack("<IH2x", SYMBOLIC_LINK_TAG, len(body)) + body)


@step(**FILE, to=tuple(FOLDERS), new_name=tuple(NAMES))
def rename(life: Life, share, folder, name, to, new_name):
    with life.working_in(share) as client:
        client.make_directories(FOLDERS[to])
        with client.create(file_path(folder, name)):
            pass
        client.rename(file_path(folder, name), file_path(to, new_name), replace=True)


@step(share=tuple(SHARES))
def swap_folders(life: Life, share):
    first, second, spare = FOLDERS["a"], FOLDERS["b"], (f"swap {life.dice.getrandbits(16)}",)
    with life.working_in(share) as client:
        client.make_directory(first)
        client.make_directory(second)
        for old, new in ((first, spare), (second, first), (spare, second)):
            client.rename(old, new)


@step(**FILE)
def delete(life: Life, share, folder, name):
    with life.working_in(share) as client:
        with client.create(file_path(folder, name)) as handle:
            handle.write(0, b"deleted")
        client.delete(file_path(folder, name))


@step(**PLACE)
def delete_folder(life: Life, share, folder):
    with life.working_in(share) as client, tolerating(*ABSENT):
        delete_tree(client, FOLDERS[folder])


def delete_tree(client: Share, path: SharePath) -> None:
    for entry in client.entries(path):
        if is_plain_directory(entry.attributes):
            delete_tree(client, (*path, entry.name))
        else:
            client.delete((*path, entry.name))
    client.delete(path)


@step(2, **PLACE, shape=("long",) * 48 + tuple(PATH_SHAPES))
def lengthen_path(life: Life, share, folder, shape):
    """Makes a short path, and renames its directories from the lowest up, so that no request has a long one.

    The longest path is rare, because each reading of it takes the node seconds.
    """
    depth, width = PATH_SHAPES[shape]
    top = (*FOLDERS[folder], "long paths")
    with life.working_in(share) as client:
        if client.exists(top):
            return
        with client.create((*top, *"d" * depth, "bottom")) as handle:
            handle.write(0, life.dice.randbytes(100))
        for level in reversed(range(depth)):
            parent = (*top, *"d" * level)
            client.rename((*parent, "d"), (*parent, "長" * (width // 3) + "x" * (width % 3)))


@step(2, needs_btrfs=True, share=("data", "odd"))
def fill_share(life: Life, share):
    for size in (MIB, 64 << 10, 4096):
        with life.working_in(share) as client, client.create(("filler",)) as handle:
            for offset in range(handle.open.end_of_file, life.limits[share] or 0, size):
                handle.write(offset, life.dice.randbytes(size))
