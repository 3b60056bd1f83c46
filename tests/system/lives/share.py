"""The requests of one SMB client on one share. Paths are tuples of names."""

import contextlib
import struct
from collections.abc import Iterator
from typing import NamedTuple

from holdclient import Client, Handle
from smbprotocol.exceptions import SMBResponseException
from smbprotocol.open import CreateDisposition, CreateOptions, SMB2QueryDirectoryRequest

from ..file_changes import (
    ALL_ACCESS,
    BASIC,
    DISPOSITION,
    PLAIN,
    STATUS_NO_MORE_FILES,
    exchange,
    give_name,
    query_info,
    set_info,
)

SharePath = tuple[str, ...]
READ_ACCESS, DELETE_ACCESS = 0x00120089, 0x00010080
DIRECTORY, REPARSE_POINT = 0x10, 0x400
ID_FULL_DIRECTORY_INFORMATION = 38
HEADER_BYTES = 64
STATUS_NAME_NOT_FOUND, STATUS_PATH_NOT_FOUND, STATUS_DISK_FULL = 0xC0000034, 0xC000003A, 0xC000007F
ABSENT = (STATUS_NAME_NOT_FOUND, STATUS_PATH_NOT_FOUND)
RECYCLE_BIN = ".holdfast-recycle"


class Listed(NamedTuple):
    name: str
    created: int
    written: int
    size: int
    attributes: int
    # For a reparse point, this is its tag.
    attribute_bytes: int
    file_id: int


@contextlib.contextmanager
def tolerating(*statuses: int) -> Iterator[None]:
    try:
        yield
    except SMBResponseException as error:
        if error.status not in statuses:
            raise


class Share:
    def __init__(self, client: Client, unstored_times: set[int]) -> None:
        """Adds the time of each write that a full disk refuses to `unstored_times`."""
        self.client, self.unstored_times = client, unstored_times
        # Requests of a MiB need 16 credits.
        client.connection.echo(client.session.session_id, credit_request=64)

    @contextlib.contextmanager
    def open(self, path: SharePath, stream: str = "", **how) -> Iterator[Handle]:
        """Opens what exists, and no target of a link."""
        defaults = {"access": ALL_ACCESS, "disposition": CreateDisposition.FILE_OPEN}
        defaults["options"] = CreateOptions.FILE_OPEN_REPARSE_POINT
        handle = self.client.open("\\".join(path) + stream, **PLAIN, **defaults | how)
        try:
            yield handle
        except SMBResponseException as error:
            if error.status == STATUS_DISK_FULL:
                self.unstored_times.add(struct.unpack_from("<16xQ", query_info(handle, 1, BASIC))[0])
            raise
        finally:
            handle.close()

    def create(self, path: SharePath, stream: str = "") -> contextlib.AbstractContextManager[Handle]:
        """Opens a file. It is created if it is missing, and so are the directories above."""
        self.make_directories(path[:-1])
        return self.open(path, stream, disposition=CreateDisposition.FILE_OPEN_IF)

    def make_directory(self, path: SharePath) -> None:
        with self.open(path, disposition=CreateDisposition.FILE_OPEN_IF, options=CreateOptions.FILE_DIRECTORY_FILE):
            pass

    def make_directories(self, path: SharePath) -> None:
        for depth in range(len(path)):
            self.make_directory(path[: depth + 1])

    def exists(self, path: SharePath) -> bool:
        with tolerating(*ABSENT), self.open(path, access=READ_ACCESS):
            return True
        return False

    def rename(self, path: SharePath, new: SharePath, replace: bool = False) -> None:
        with self.open(path) as handle:
            give_name(handle, "\\".join(new), replace=replace)

    def delete(self, path: SharePath, stream: str = "") -> None:
        with self.open(path, stream, access=DELETE_ACCESS) as handle:
            set_info(handle, DISPOSITION, b"\1")

    def entries(self, path: SharePath) -> list[Listed]:
        with self.open(path, access=READ_ACCESS) as handle:
            return list_entries(handle)


def is_plain_directory(attributes: int) -> bool:
    return attributes & (DIRECTORY | REPARSE_POINT) == DIRECTORY


def list_entries(handle: Handle) -> list[Listed]:
    request = SMB2QueryDirectoryRequest()
    request["file_information_class"], request["file_id"] = ID_FULL_DIRECTORY_INFORMATION, handle.file_id
    request["output_buffer_length"], request["buffer"] = 65_536, "*".encode("utf-16-le")
    entries = []
    with tolerating(STATUS_NO_MORE_FILES):
        while True:
            response = exchange(handle, request)["data"].get_value()
            offset, step = struct.unpack_from("<H", response, 2)[0] - HEADER_BYTES, None
            while step != 0:
                step, *times_and_size, length, attribute_bytes, file_id = struct.unpack_from(
                    "<I4xQ8xQ8xQ8xIII4xQ", response, offset
                )
                name = response[offset + 80 : offset + 80 + length].decode("utf-16-le")
                entries.append(Listed(name, *times_and_size, attribute_bytes, file_id))
                offset += step
    return [entry for entry in entries if entry.name not in (".", "..")]
