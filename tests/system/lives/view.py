"""All that an SMB client sees of a share, and the differences between two such views."""

import collections
import dataclasses
import hashlib
import struct
from collections.abc import Callable, Collection

from file_controls import control, total_and_free
from holdclient import Handle
from smbprotocol.exceptions import SMBResponseException

from ..file_changes import EXTENDED_ATTRIBUTES, OWNER_GROUP_AND_DACL, SECURITY, query_info, stream_names
from .share import (
    READ_ACCESS,
    RECYCLE_BIN,
    REPARSE_POINT,
    Listed,
    Share,
    SharePath,
    is_plain_directory,
    list_entries,
    tolerating,
)

# The facts of each entry, by their names.
View = dict[SharePath, dict[str, object]]
GET_REPARSE_POINT, QUERY_ALLOCATED_RANGES = 0x900A8, 0x940CF
BLOCK_BYTES = 1 << 20
# A larger disk is the volume itself.
SIZE_LIMIT_MAX = 64 << 20
UNREADABLE = "unreadable"
STATUS_ACCESS_DENIED = 0xC0000022
IO_ERRORS = (0xC00000E9, 0xC0000185, 0xC000003F, 0xC000003E)
# Names of what root has made on the host. The manual says that a copy lacks the creation times of such entries.
MADE_BY_ROOT = "root's "
CANNOT_BE_OPENED = (f"{MADE_BY_ROOT}device", f"{MADE_BY_ROOT}pipe")
# A restored file may have zeros where the original has a hole, but only next to its data.
ALLOCATION_SLACK_BYTES = 8 << 20


@dataclasses.dataclass
class Excuses:
    """The differences that Holdfast cannot prevent."""

    # The digests of blocks before they rotted. A copy from that time has them still.
    rotten: set[str] = dataclasses.field(default_factory=set)
    # btrfs shows the time of a write that it has refused, but does not store it.
    unstored_times: set[int] = dataclasses.field(default_factory=set)


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:12]


def read_view(share: Share) -> View:
    view: View = {}
    with share.open((), access=READ_ACCESS) as root:
        view[()] = {"ACL": query_info(root, SECURITY, 0, OWNER_GROUP_AND_DACL)}
        if (size := total_and_free(root)[0]) <= SIZE_LIMIT_MAX:
            view[()]["size limit"] = size
        pending = [((entry.name,), entry) for entry in list_entries(root) if entry.name != RECYCLE_BIN]
    if share.exists((RECYCLE_BIN,)):
        pending += [((RECYCLE_BIN, entry.name), entry) for entry in share.entries((RECYCLE_BIN,))]
    while pending:
        path, entry = pending.pop()
        view[path], children = read_entry(share, path, entry)
        pending += [((*path, child.name), child) for child in children]
    return view


def read_entry(share: Share, path: SharePath, entry: Listed) -> tuple[dict[str, object], list[Listed]]:
    facts = {"attributes": entry.attributes, "written": entry.written, "id": entry.file_id}
    is_directory = is_plain_directory(entry.attributes)
    if not (entry.name.startswith(MADE_BY_ROOT) or (is_directory and path[0] == RECYCLE_BIN)):
        facts["created"] = entry.created
    if entry.name in CANNOT_BE_OPENED:
        return facts, []
    with share.open(path, access=READ_ACCESS) as handle:
        facts["ACL"] = query_info(handle, SECURITY, 0, OWNER_GROUP_AND_DACL)
        if entry.attributes & REPARSE_POINT:
            # The server does not tell where a link leads outside the share.
            with tolerating(STATUS_ACCESS_DENIED):
                facts["reparse point"] = control(handle, GET_REPARSE_POINT)
            return facts, []
        if entry.attribute_bytes:
            facts["extended attributes"] = query_info(handle, 1, EXTENDED_ATTRIBUTES)
        if not is_directory:
            ranges = allocated_ranges(handle)
            facts["content"] = read_content(handle, ranges)
            facts["allocated"] = sum(length for _, length in ranges)
        for name in filter(None, stream_names(handle)):
            with share.open(path, name, access=READ_ACCESS) as stream:
                facts[f"stream {name}"] = read_content(stream, [(0, stream.open.end_of_file)])
        return facts, list_entries(handle) if is_directory else []


def allocated_ranges(handle: Handle) -> list[tuple[int, int]]:
    size = handle.open.end_of_file
    if size <= BLOCK_BYTES:
        return [(0, size)]
    return list(struct.iter_unpack("<QQ", control(handle, QUERY_ALLOCATED_RANGES, struct.pack("<QQ", 0, size))))


def read_content(handle: Handle, ranges: list[tuple[int, int]]) -> dict:
    """The size, and a digest of each block that is not all zeros."""
    size = handle.open.end_of_file
    content = {"size": size}
    starts = (range(start - start % BLOCK_BYTES, start + length, BLOCK_BYTES) for start, length in ranges)
    for offset in sorted(set().union(*starts)):
        try:
            data = handle.read(offset, min(BLOCK_BYTES, size - offset))
        except SMBResponseException as error:
            if error.status not in IO_ERRORS:
                raise
            content[offset] = UNREADABLE
        else:
            if data != bytes(len(data)):
                content[offset] = digest(data)
    return content


def is_unreadable(facts: dict[str, object]) -> bool:
    return any(isinstance(value, dict) and UNREADABLE in value.values() for value in facts.values())


def is_within(path: SharePath, top: SharePath) -> bool:
    return path[: len(top)] == top


def select(view: View, is_wanted: Callable[[SharePath], bool]) -> View:
    return {path: facts for path, facts in view.items() if is_wanted(path)}


def without(view: View, tops: Collection[SharePath]) -> View:
    """Leaves out these trees, and the times that their coming and going changes."""
    rest = select(view, lambda path: not any(is_within(path, top) for top in tops))
    for parent in rest.keys() & {top[:-1] for top in tops}:
        rest[parent] = {name: value for name, value in rest[parent].items() if name != "written"}
    return rest


def comparable(view: View, rotten: Collection[str]) -> View:
    """Replaces ids by the names of each file. A block that has rotted equals what it had contained before."""
    names = collections.defaultdict(list)
    for path, facts in sorted(view.items()):
        names[facts.get("id", path)].append(path)

    def convert(path: SharePath, name: str, value: object) -> object:
        if isinstance(value, dict):
            return {key: UNREADABLE if block in rotten else block for key, block in value.items()}
        return [other for other in names[value] if other != path] if name == "id" else value

    return {path: {name: convert(path, name, value) for name, value in facts.items()} for path, facts in view.items()}


def differences(expected: View, found: View, excuses: Excuses) -> list[str]:
    expected, found = comparable(expected, excuses.rotten), comparable(found, excuses.rotten)
    lines = [f"{abbreviate(path)} is missing" for path in sorted(expected.keys() - found.keys())]
    lines += [f"{abbreviate(path)} is surplus" for path in sorted(found.keys() - expected.keys())]
    for path in sorted(expected.keys() & found.keys()):
        for name in sorted(expected[path].keys() | found[path].keys()):
            old, new = expected[path].get(name), found[path].get(name)
            is_excused = (name == "written" and old in excuses.unstored_times) or (
                name == "allocated" and (new or 0) <= (old or 0) + ALLOCATION_SLACK_BYTES
            )
            if old != new and not is_excused:
                fact = "other names" if name == "id" else name
                lines.append(f"{abbreviate(path)}: {fact} is {new!r:.150} instead of {old!r:.150}")
    return lines


def abbreviate(path: SharePath) -> str:
    text = "/" + "/".join(path)
    return text if len(text) < 120 else f"{text[:60]}…{text[-30:]} ({len(text.encode())} bytes)"
