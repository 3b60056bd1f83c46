"""Kills a node in the middle of an upload. Needs `pip install pytest smbprotocol`."""

import hashlib
import os

import smbclient
from smbprotocol.exceptions import SMBException

CHUNK_BYTES = 64 << 10


def upload(cluster, name: str, data: bytes, attempts: int = 3) -> None:
    """The code under test. Its library does not reconnect, so it begins anew."""
    path = rf"\\{cluster.address}\{cluster.share}\{name}"
    logon = {"port": cluster.port, "username": cluster.user, "password": cluster.password}
    try:
        with smbclient.open_file(path, "wb", buffering=0, connection_cache={}, **logon) as file:
            for offset in range(0, len(data), CHUNK_BYTES):
                file.write(data[offset : offset + CHUNK_BYTES])
    except (OSError, SMBException):
        if attempts == 1:
            raise
        upload(cluster, name, data, attempts - 1)


def test_an_upload_survives_the_crash_of_its_node(cluster):
    data = os.urandom(8 * CHUNK_BYTES)
    cluster.request("POST", "faults/crash", on="write:3")

    upload(cluster, "report.bin", data)

    assert cluster.request("POST", "heal")["cancelled_faults"] == [], "the fault has not come"
    cluster.request("GET", "wait")
    assert cluster.request("GET", "file", path="report.bin")["sha256"] == hashlib.sha256(data).hexdigest()
