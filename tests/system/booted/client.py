"""Clients of the floating address."""

from holdclient import Client

from ..share_clients import PASSWORD, SHARE, USER, VOLATILE
from ..writer import CLIENT_ERRORS, SILENCE_LIMIT, Writer, connection
from .network import FLOATING_ADDRESS

SMB_PORT = 445


def new_client(share: str = SHARE) -> Client:
    """The client is not connected yet."""
    return Client(USER, PASSWORD, share, SMB_PORT)


def connected(share: str = SHARE, address: str = FLOATING_ADDRESS, seconds: float = SILENCE_LIMIT):
    return connection(new_client(share), address, seconds, connect_seconds=3)


def serves(address: str = FLOATING_ADDRESS, share: str = SHARE) -> bool:
    """True if a new client can write a file through this address."""
    try:
        with connected(share, address, seconds=10) as client:
            handle = client.open("probe", **VOLATILE)
            handle.write(0, b"probe")
            handle.close()
    except CLIENT_ERRORS:
        return False
    return True


def start_writer() -> Writer:
    writer = Writer(new_client(), FLOATING_ADDRESS)
    writer.start()
    return writer
