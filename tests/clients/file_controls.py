"""File system controls and information classes for a `holdclient.Handle`, encoded from [MS-FSCC]."""

import struct

from smbprotocol.ioctl import IOCTLFlags, SMB2IOCTLRequest
from smbprotocol.open import SMB2QueryInfoRequest, SMB2SetInfoRequest
from smbprotocol.structure import IntField

GET_INTEGRITY, SET_INTEGRITY, SET_INTEGRITY_EX = 0x9027C, 0x9C280, 0x90380
DUPLICATE_EXTENTS, DUPLICATE_EXTENTS_EX = 0x98344, 0x983E8
OFFLOAD_READ, OFFLOAD_WRITE = 0x94264, 0x98268
QUERY_FILE_REGIONS, SET_SPARSE = 0x90284, 0x900C4
REQUEST_RESUME_KEY, COPYCHUNK = 0x140078, 0x1440F2
ZERO_TOKEN = struct.pack(">IHH504x", 0xFFFF0001, 0, 504)
FILE, FILE_SYSTEM = 1, 2
BASIC, FULL_EA, END_OF_FILE, VALID_DATA_LENGTH = 4, 15, 20, 39
FS_ATTRIBUTE, FS_FULL_SIZE = 5, 7
HEADER_SIZE = 64


def _call(handle, request, **fields):
    for name, value in {"file_id": handle.file_id, **fields}.items():
        request[name] = value
    client = handle.client
    sent = client.connection.send(request, client.session.session_id, client.tree.tree_connect_id)
    return client.connection.receive(sent, timeout=60)["data"].get_value()


def control(handle, code, data=b""):
    request = SMB2IOCTLRequest()
    # smbprotocol's own field accepts only the codes that it knows.
    request.fields["ctl_code"] = IntField(size=4)
    flags = IOCTLFlags.SMB2_0_IOCTL_IS_FSCTL
    response = _call(handle, request, ctl_code=code, max_output_response=1024, flags=flags, buffer=data)
    offset, length = struct.unpack_from("<II", response, 32)
    return response[offset - HEADER_SIZE :][:length]


def query_info(handle, info_type, info_class):
    request = SMB2QueryInfoRequest()
    response = _call(handle, request, info_type=info_type, file_info_class=info_class, output_buffer_length=1024)
    offset, length = struct.unpack_from("<HI", response, 2)
    return response[offset - HEADER_SIZE :][:length]


def set_info(handle, info_class, data):
    _call(handle, SMB2SetInfoRequest(), info_type=FILE, file_info_class=info_class, buffer=data)


def set_size(handle, size):
    set_info(handle, END_OF_FILE, struct.pack("<Q", size))


def total_and_free(handle):
    total, free, _, sectors, sector_size = struct.unpack("<QQQII", query_info(handle, FILE_SYSTEM, FS_FULL_SIZE))
    return total * sectors * sector_size, free * sectors * sector_size


def offload_read(handle, offset, length, lifetime_ms=0):
    """Returns the number of bytes that the token stands for, and the token."""
    output = control(handle, OFFLOAD_READ, struct.pack("<IIIIQQ", 32, 0, lifetime_ms, 0, offset, length))
    return struct.unpack("<8xQ512s", output)


def offload_write(handle, offset, length, token, transfer_offset=0):
    """Returns the number of bytes written."""
    output = control(handle, OFFLOAD_WRITE, struct.pack("<IIQQQ", 544, 0, offset, length, transfer_offset) + token)
    return struct.unpack("<8xQ", output)[0]


def copy_without_chunks(source, target):
    """Returns the number of bytes copied."""
    key = control(source, REQUEST_RESUME_KEY)[:24]
    return struct.unpack("<8xI", control(target, COPYCHUNK, key + bytes(8)))[0]
