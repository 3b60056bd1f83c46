"""Programs with one bug each, for `holdfast chaos`. Arguments: the program, and `buggy` or `repaired`.

Each also stores a log with the time in seconds, as real programs do.
"""

import contextlib
import os
import sys
import time

from holdclient import Client
from smbprotocol.exceptions import DiskFull, ObjectNameCollision
from smbprotocol.open import CreateDisposition

VOLATILE = {"persistent": False, "durable": False, "lease": None}
RECORDS = [f"record {number}\n".encode() for number in range(4)]


def connect() -> Client:
    user, password, share, port = (os.environ[f"HOLDFAST_{key}"] for key in ("USER", "PASSWORD", "SHARE", "PORT"))
    return Client(user, password, share, int(port)).connect(os.environ["HOLDFAST_ADDRESS"], timeout=60)


def retry(name: str, work, **how):
    """Opens the file on a new connection and calls `work` with it, until that succeeds."""
    while True:
        try:
            with contextlib.closing(connect().open(name, **VOLATILE, **how)) as file:
                return work(file)
        except ObjectNameCollision:
            raise
        except Exception as error:
            print(f"{name}: {error}")
            time.sleep(0.1)


def double_append(is_buggy: bool) -> None:
    """Repeats an append whose response was lost, at the new end of the file."""
    for number, record in enumerate(RECORDS):

        def append(file, number=number, record=record):
            file.write(file.open.end_of_file if is_buggy else number * len(record), record)

        retry("journal", append)


def ignored_close_error(is_buggy: bool) -> None:
    """Writes its buffer when it closes the file, and does not look at the result."""
    file = connect().open("document", **VOLATILE)
    try:
        file.write(0, b"".join(RECORDS))
        file.close()
    except DiskFull:
        if not is_buggy:
            raise


def lost_lock(is_buggy: bool) -> None:
    """Adds to a counter under a lock, for which a colleague waits. After a new open, it trusts what it had read."""

    def increment(file) -> None:
        file.lock(0, 1 << 20)
        file.write(0, b"+" * (file.open.end_of_file + 1))

    file = connect().open("counter", **VOLATILE)
    file.lock(0, 1 << 20)
    value = b"+" * (file.open.end_of_file + 1)
    try:
        file.write(0, value)
    except Exception:
        retry("counter", increment)
        retry("counter", (lambda file: file.write(0, value)) if is_buggy else increment)
    else:
        file.close()
        retry("counter", increment)


def skipped_write(is_buggy: bool) -> None:
    """Counts a block as written when it is sent."""
    pending = list(enumerate(RECORDS))

    def write_pending(file) -> None:
        while pending:
            number, record = pending.pop(0) if is_buggy else pending[0]
            file.write(number * len(record), record)
            if not is_buggy:
                pending.pop(0)

    retry("blocks", write_pending)


def own_name_collision(is_buggy: bool) -> None:
    """Takes the file that its own first attempt has created for somebody else's, and chooses another name."""

    def store(file) -> None:
        file.write(0, RECORDS[0])

    try:
        retry("scan", store, disposition=CreateDisposition.FILE_CREATE)
    except ObjectNameCollision:
        retry("scan (2)" if is_buggy else "scan", store)


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2] == "buggy")
    retry("log", lambda file: file.write(0, f"{time.ctime()}: done\n".encode()))
    sys.stdout.flush()
    # Threads of lost connections may still wait for a response.
    os._exit(0)
