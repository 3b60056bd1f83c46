"""Other clients than the writer, while the volume moves by a command and by a power cut."""

import base64
import contextlib
import io
import re
import sqlite3
import subprocess
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from linux_client import kernel

from ..programs.client import COMMON_OPTIONS, ProgramHost
from ..share_clients import PASSWORD, SHARE, USER
from . import timeline
from .network import FLOATING_ADDRESS
from .site import MOUNT_POINT
from .transitions import fail_over
from .trial import Trial

VERIFY_SECONDS = 15
VERIFY_NOT_DECIDED = 3
# For the histories to have opens, locks and leases when the volume moves.
VERIFY_WARM_UP_SECONDS = 3


def move_in_both_ways(trial: Trial, await_progress: Callable[[], object]) -> None:
    await_progress()
    trial.arbiter.run("holdfast volume move 1")
    trial.site.await_owner(trial.standby)
    await_progress()
    fail_over(trial)
    await_progress()


def verify_until(program: Path, is_stopping: threading.Event) -> int:
    """Returns the number of histories that have passed."""
    command = [program, "verify", f"//{FLOATING_ADDRESS}/{SHARE}", "--user", USER, "--failures"]
    # More jobs would keep two cores so busy that histories time out.
    command += ["--seconds", str(VERIFY_SECONDS), "--jobs", "2"]
    passed = 0
    while not is_stopping.is_set():
        done = subprocess.run(command, input=f"{PASSWORD}\n", capture_output=True, text=True)
        output = done.stdout + done.stderr
        timeline.info("verify says:\n%s", output)
        assert done.returncode in (0, VERIFY_NOT_DECIDED), f"verify has exited with {done.returncode}:\n{output}"
        passed += max(map(int, re.findall(r"(\d+) histories passed", output)), default=0)
    return passed


def histories_are_verified(trial: Trial) -> None:
    is_stopping = threading.Event()
    with ThreadPoolExecutor() as pool:
        verification = pool.submit(verify_until, trial.release.program, is_stopping)
        try:
            move_in_both_ways(trial, lambda: time.sleep(VERIFY_WARM_UP_SECONDS))
        finally:
            is_stopping.set()
    trial.check(verification.result(), "verify has not decided any history")
    trial.figures.append(f"{verification.result()} histories have passed")


def count_rows(trial: Trial) -> int:
    """Checks copies of all databases. After an error, the program has left one behind, perhaps with its journal."""
    owner, _ = trial.site.roles()
    archive = owner.ask(f"cd {MOUNT_POINT}/{SHARE}; tar --create --gzip sqlite-* | base64").output
    rows = 0
    with tempfile.TemporaryDirectory() as directory, tarfile.open(fileobj=io.BytesIO(base64.b64decode(archive))) as tar:
        tar.extractall(directory)
        for path in Path(directory).glob("*/database"):
            with contextlib.closing(sqlite3.connect(path)) as database:
                report = database.execute("pragma integrity_check").fetchall()
                trial.check(report == [("ok",)], f"the database in {path.parent.name} is damaged: {report}")
                if database.execute("select name from sqlite_master").fetchall():
                    rows += database.execute("select count(*) from numbers").fetchone()[0]
    return rows


def sqlite_commits_on_a_mount(trial: Trial) -> None:
    with ProgramHost(kernel(), f"hard,{COMMON_OPTIONS}", ["sqlite"]) as host:
        move_in_both_ways(trial, lambda: host.await_steps({"sqlite"}, since=time.time()))
        host.stop_programs()
    errors = [step.error for step in host.steps if step.error]
    commits = len(host.steps) - len(errors)
    trial.check(not any("WrongResult" in error for error in errors), f"SQLite has seen a wrong result: {errors}")
    trial.check(count_rows(trial) >= commits, "committed transactions are lost")
    trial.figures.append(f"{commits} transactions were committed, and {len(errors)} have failed")
