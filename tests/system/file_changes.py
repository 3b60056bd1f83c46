"""Requests that the test client has no method for, and a tree with every kind of metadata."""

import struct

from smbprotocol.exceptions import SMBResponseException
from smbprotocol.file_info import FileInformationClass
from smbprotocol.open import (
    CreateDisposition,
    CreateOptions,
    SMB2QueryInfoRequest,
    SMB2QueryInfoResponse,
    SMB2SetInfoRequest,
)

BASIC, RENAME, LINK, DISPOSITION, EXTENDED_ATTRIBUTES, END_OF_FILE = 4, 10, 11, 13, 15, 20
HIDDEN, SYSTEM, NORMAL = 0x2, 0x4, 0x80
ALL_ACCESS = 0x001F01FF
# Too large for an extended attribute, so the stream has a file of its own.
LARGE = 100_000
PLAIN = {"persistent": False, "durable": False, "lease": None}
STREAMS, SECURITY, OWNER_GROUP_AND_DACL = 22, 3, 0x7
STATUS_NO_MORE_FILES = 0x80000006
YEAR_2001 = 126_227_808_000_000_000


def exchange(handle, request):
    tree, connection = handle.client.tree, handle.client.connection
    return connection.receive(connection.send(request, tree.session.session_id, tree.tree_connect_id))


def query_info(handle, info_type, information_class, additional=0):
    request = SMB2QueryInfoRequest()
    request["info_type"], request["file_info_class"] = info_type, information_class
    request["file_id"], request["output_buffer_length"] = handle.open.file_id, 60_000
    request["additional_information"] = additional
    response = SMB2QueryInfoResponse()
    response.unpack(exchange(handle, request)["data"].get_value())
    return response["buffer"].get_value()


def set_info(handle, information_class, buffer):
    request = SMB2SetInfoRequest()
    request["info_type"], request["file_info_class"] = 1, information_class
    request["file_id"], request["buffer"] = handle.open.file_id, buffer
    exchange(handle, request)


def set_basic(handle, attributes, times=0):
    set_info(handle, BASIC, struct.pack("<4QI4x", times, times, times, 0, attributes))


def give_name(handle, name, information_class=RENAME, replace=False):
    encoded = name.encode("utf-16-le")
    set_info(handle, information_class, struct.pack("<B7xQI", replace, 0, len(encoded)) + encoded + bytes(4))


def open_file(client, name, **how):
    return client.open(name, access=ALL_ACCESS, **how)


def create_old_file(client, name):
    """A file as a backup leaves it: with old times and without ARCHIVE."""
    for suffix, length in (("", 8192), (":small", 10), (":large", LARGE)):
        handle = open_file(client, name + suffix)
        handle.write(0, b"o" * min(length, 60_000))
        handle.write(length - 1, b"o")
        handle.close()
    handle = open_file(client, name)
    set_basic(handle, HIDDEN, YEAR_2001)
    handle.close()


def create_tree(client, top="tree"):
    for directory in (top, rf"{top}\sub dir", rf"{top}\empty"):
        open_file(client, directory, options=CreateOptions.FILE_DIRECTORY_FILE, **PLAIN).close()
    for name in ("old", r"sub dir\Übersicht $(x) '1'", "-rf"):
        create_old_file(client, rf"{top}\{name}")
    handle = open_file(client, rf"{top}\new", **PLAIN)
    handle.write(0, b"new")
    give_name(handle, rf"{top}\sub dir\link", LINK)
    handle.close()


def list_directory(handle):
    """Pairs of a name and whether it is a directory."""
    entries = []
    try:
        while True:
            entries += handle.open.query_directory("*", FileInformationClass.FILE_DIRECTORY_INFORMATION)
    except SMBResponseException as error:
        assert error.status == STATUS_NO_MORE_FILES, error
    names = ((it["file_name"].get_value().decode("utf-16-le"), it["file_attributes"].get_value()) for it in entries)
    return [(name, bool(attributes & 0x10)) for name, attributes in names if name not in (".", "..")]


def stream_names(handle):
    listing, offset, names = query_info(handle, 1, STREAMS), 0, []
    while listing:
        step, length = struct.unpack_from("<II", listing, offset)
        names.append(listing[offset + 24 : offset + 24 + length].decode("utf-16-le").removesuffix(":$DATA").rstrip(":"))
        if not step:
            break
        offset += step
    return names


def describe_tree(client, path="tree", is_directory=True):
    """All that a client sees of a tree, except the times of the last access and change."""
    options = CreateOptions.FILE_DIRECTORY_FILE if is_directory else CreateOptions.FILE_NON_DIRECTORY_FILE
    reading = {"access": 0x00120089, "disposition": CreateDisposition.FILE_OPEN, **PLAIN}
    handle = client.open(path, options=options, **reading)
    creation, _, last_write, _, attributes = struct.unpack_from("<4QI", query_info(handle, 1, BASIC))
    facts = {
        (path, "times and attributes"): (creation, last_write, attributes),
        (path, "ACL"): query_info(handle, SECURITY, 0, OWNER_GROUP_AND_DACL),
    }
    for name in stream_names(handle):
        stream = client.open(path + name, **reading)
        facts[path, name] = b"".join(stream.read(at, 60_000) for at in range(0, stream.open.end_of_file, 60_000))
        stream.close()
    for name, is_subdirectory in list_directory(handle) if is_directory else []:
        facts |= describe_tree(client, rf"{path}\{name}", is_subdirectory)
    handle.close()
    return facts


def differences(expected, found):
    return sorted(key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key))


def encrypt_tree(client, facts):
    """As ransomware does it: overwrites each file and stream, renames a file, and leaves a note."""
    for path, name in facts:
        if name == "" or name.startswith(":"):
            handle = open_file(client, path + name, **PLAIN)
            handle.write(0, b"encrypted" * 1000)
            handle.close()
    handle = open_file(client, r"tree\old", **PLAIN)
    give_name(handle, r"tree\new", replace=True)
    handle.close()
    open_file(client, r"tree\empty\note", **PLAIN).close()
