"""Other clients than the lab's own, while the volume moves: `holdfast verify`, and SQLite on a mount of Linux."""

import concurrent.futures
import contextlib
import pathlib
import re
import signal
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable

from kernel_host import KernelHost

# isort: split
from cluster_setup import manual_block
from figures import VERIFY_NOT_DECIDED
from first_day import FLOATING, said
from hosts import until
from moving_cluster import MovingCluster, log
from writer import PASSWORD, SHARE, USER, read_file

VERIFY_SECONDS = 15
# Keeps two cores from being so busy that histories time out.
VERIFY_JOBS = 2
# For the histories to have opens, locks and leases when the volume moves.
VERIFY_WARM_UP_SECONDS = 3
CLIENT_HOST_NUMBER = 30
DATABASE = "moves.db"
# Linux 6.1 can abandon the handle of a journal, and then waits for its timeout: see docs/linux-clients.md.
MOUNT_OPTIONS = f"password={PASSWORD},nobrl,handletimeout=30000"
COMMIT_LIMIT = 240


def move_repeatedly(cluster: MovingCluster, moves: int, await_progress: Callable[[], object]) -> None:
    """By a command and by a loss of power, in turn."""
    for number in range(1, moves + 1):
        owner, standby = cluster.roles()
        await_progress()
        if number % 2:
            cluster.administer("volume move 1")
        else:
            cluster.cut_power(owner)
            cluster.await_owner(standby)
            cluster.turn_on(owner)
        said(f"move {number}: {standby.name} has the volume")
    cluster.await_standby()
    await_progress()


def verify_until(program: pathlib.Path, stopping: threading.Event) -> int:
    """Returns the number of histories that have passed."""
    command = [program, "verify", f"//{FLOATING}/{SHARE}", "--user", USER, "--failures"]
    command += ["--seconds", str(VERIFY_SECONDS), "--jobs", str(VERIFY_JOBS)]
    passed = 0
    while not stopping.is_set():
        result = subprocess.run(command, input=f"{PASSWORD}\n", capture_output=True, text=True)
        output = result.stdout + result.stderr
        log.info("verify says:\n%s", output)
        if result.returncode not in (0, VERIFY_NOT_DECIDED):
            raise AssertionError(f"verify has exited with {result.returncode}:\n{output}")
        passed += max(map(int, re.findall(r"(\d+) histories passed", output)), default=0)
    return passed


def verify_during_moves(cluster: MovingCluster, moves: int) -> str:
    stopping = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as executor:
        verification = executor.submit(verify_until, cluster.site.program, stopping)

        def await_histories() -> None:
            if concurrent.futures.wait([verification], VERIFY_WARM_UP_SECONDS).done:
                verification.result()

        try:
            move_repeatedly(cluster, moves, await_histories)
        finally:
            stopping.set()
    if not verification.result():
        raise AssertionError("verify has not decided any history")
    return f"no violation in {verification.result()} histories during {moves} moves"


def check_database(content: bytes, committed: list[int]) -> None:
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        database.deserialize(content)
        if (report := database.execute("PRAGMA integrity_check").fetchall()) != [("ok",)]:
            raise AssertionError(f"the database is damaged: {report}")
        if lost := set(committed) - {number for (number,) in database.execute("SELECT number FROM entries")}:
            raise AssertionError(f"committed transactions are lost: {sorted(lost)}")


def sqlite_during_moves(cluster: MovingCluster, moves: int) -> str:
    client = KernelHost(cluster.site, CLIENT_HOST_NUMBER, cluster.logs)
    client.run(f"{manual_block('linux-clients.md', 'username=jane').strip()},{MOUNT_OPTIONS}")
    script = pathlib.Path(__file__).resolve().with_name("sqlite_writer.py")
    client.start_daemon("sqlite", sys.executable, str(script), f"/mnt/{DATABASE}")

    def reported(word: str) -> list[str]:
        return re.findall(rf"^{word} (.*)\n", client.log_path("sqlite").read_text(), re.MULTILINE)

    def await_commits() -> None:
        wanted = len(reported("committed")) + 10
        until("SQLite commits", lambda: len(reported("committed")) >= wanted, COMMIT_LIMIT)

    move_repeatedly(cluster, moves, await_commits)
    client.signal_daemon("sqlite", signal.SIGTERM)
    until("SQLite's writer stops", lambda: reported("stopped"), COMMIT_LIMIT)
    client.run("umount /mnt")
    committed = [int(number) for number in reported("committed")]
    failures = len(reported("failed"))
    client.cleanup.close()
    check_database(bytes(read_file(FLOATING, DATABASE)), committed)
    return f"the database is whole after {moves} moves: {len(committed)} transactions committed, {failures} failed"
