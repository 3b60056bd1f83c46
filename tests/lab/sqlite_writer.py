"""Commits numbered transactions to an SQLite database until SIGTERM, and prints the outcome of each."""

import contextlib
import itertools
import os
import signal
import sqlite3
import sys
import time

PAUSE_SECONDS = 0.05
PAYLOAD_SIZE = 3000


def commit(path: str, number: int) -> None:
    # A new connection rolls back what a failed transaction has left.
    with contextlib.closing(sqlite3.connect(path)) as database, database:
        database.execute("CREATE TABLE IF NOT EXISTS entries (number INTEGER PRIMARY KEY, key BLOB UNIQUE, payload)")
        database.execute("INSERT INTO entries VALUES (?, ?, ?)", (number, os.urandom(16), os.urandom(PAYLOAD_SIZE)))


def main() -> None:
    (path,) = sys.argv[1:]
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    for number in itertools.count(1):
        try:
            commit(path, number)
        except sqlite3.OperationalError as error:
            print(f"failed {number}: {error}", flush=True)
        else:
            print(f"committed {number}", flush=True)
            # Only after a commit, so that no journal is left.
            if signal.SIGTERM in signal.sigpending():
                print(f"stopped {number}", flush=True)
                return
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main()
