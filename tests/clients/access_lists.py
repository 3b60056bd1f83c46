"""Security descriptors of files, read and set by smbprotocol ([MS-DTYP] 2.4.5, 2.4.6)."""
import struct

from smbprotocol.file_info import InfoType
from smbprotocol.open import (
    SMB2QueryInfoRequest,
    SMB2QueryInfoResponse,
    SMB2SetInfoRequest,
)

OWNER, GROUP, DACL = 1, 2, 4
READ_CONTROL, WRITE_DAC = 0x20000, 0x40000
DACL_PRESENT, SELF_RELATIVE = 0x0004, 0x8000


def sid_bytes(text):
    _, revision, authority, *parts = text.split("-")
    head = struct.pack(">BBHI", int(revision), len(parts), 0, int(authority))
    return head + struct.pack(f"<{len(parts)}I", *map(int, parts))


def sid_text(data):
    revision, count, _, authority = struct.unpack_from(">BBHI", data)
    return "-".join(map(str, ["S", revision, authority, *struct.unpack_from(f"<{count}I", data, 8)]))


def _ask(handle, request):
    client = handle.client
    sent = client.connection.send(request, client.session.session_id, client.tree.tree_connect_id)
    return client.connection.receive(sent)


def _opened(client, name, access):
    return client.open(name, access=access, options=0, lease=0, durable=False, persistent=False)


def access_list(client, name):
    """Owner, group, and the entries as type, flags, mask and SID."""
    handle = _opened(client, name, READ_CONTROL)
    request = SMB2QueryInfoRequest()
    request["info_type"] = InfoType.SMB2_0_INFO_SECURITY
    request["output_buffer_length"] = 65536
    request["additional_information"] = OWNER | GROUP | DACL
    request["file_id"] = handle.file_id
    answer = SMB2QueryInfoResponse()
    answer.unpack(_ask(handle, request)["data"].get_value())
    handle.close()
    data = answer["buffer"].get_value()
    owner, group, _, at = struct.unpack_from("<IIII", data, 4)
    entries = []
    if at:
        (count,) = struct.unpack_from("<H", data, at + 4)
        at += 8
        for _ in range(count):
            kind, flags, size, mask = struct.unpack_from("<BBHI", data, at)
            entries.append((kind, flags, hex(mask), sid_text(data[at + 8:])))
            at += size
    return [sid_text(data[owner:]), sid_text(data[group:]), *entries]


def allow(client, name, *allowed, flags=0):
    """These alone may do something: pairs of SID and mask. Each entry gets the `flags`."""
    entries = b""
    for sid, mask in allowed:
        who = sid_bytes(sid)
        entries += struct.pack("<BBHI", 0, flags, 8 + len(who), mask) + who
    acl = struct.pack("<BBHHH", 2, 0, 8 + len(entries), len(allowed), 0) + entries
    handle = _opened(client, name, WRITE_DAC)
    request = SMB2SetInfoRequest()
    request["info_type"] = InfoType.SMB2_0_INFO_SECURITY
    request["additional_information"] = DACL
    request["file_id"] = handle.file_id
    request["buffer"] = struct.pack("<BBHIIII", 1, 0, DACL_PRESENT | SELF_RELATIVE, 0, 0, 0, 20) + acl
    _ask(handle, request)
    handle.close()
