"""Runs inside the client's kernel: mounts the share, and repeats each program on it without any retry.

Arguments: the share, the mount options, the number of files in `many`, and the programs. Each line of the output is
an event in JSON.
"""

import contextlib
import itertools
import json
import multiprocessing
import os
import shutil
import sqlite3
import subprocess
import sys
import time
from pathlib import Path

MOUNT = Path("/mnt")
STOP_FILE = Path("/run/share/stop")
NOBODY = 65534
PROBE_INTERVAL = 0.05


class WrongResult(Exception):
    """A program has reported success, but its result is wrong."""


def report(program: str, **event) -> None:
    os.write(1, json.dumps({"program": program, "time": time.time(), **event}).encode() + b"\n")


def run(*command, **options) -> str:
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, **options)
    if done.returncode != 0:
        raise OSError(f"{command[0]} exits with {done.returncode}: {(done.stderr or done.stdout).strip()[:400]}")
    return done.stdout


def expect(condition: bool, problem: str) -> None:
    if not condition:
        raise WrongResult(problem)


# Each program is a generator that yields after a step. After an error it starts anew, in a new directory.


def probe(directory: Path):
    """Measures the pause, because it is among the first to wait."""
    with open(directory / "file", "wb", buffering=0) as file:
        while True:
            os.pwrite(file.fileno(), b"probe", 0)
            os.fsync(file.fileno())
            yield
            time.sleep(PROBE_INTERVAL)


def tar(directory: Path):
    source, archive = Path("/tmp/tar-source"), "/tmp/archive.tar"
    for number in range(24):
        (source / f"d{number % 4}").mkdir(parents=True, exist_ok=True)
        (source / f"d{number % 4}/f{number}").write_bytes(os.urandom(1 + 300 * number**2))
    run("tar", "-cf", archive, "-C", source, ".")
    for number in itertools.count():
        target = directory / str(number)
        target.mkdir()
        run("tar", "-xf", archive, "-C", target)
        yield
        run("diff", "-r", source, target)
        yield
        run("rm", "-r", target)
        yield


def git(directory: Path):
    command = ["git", "-C", directory, "-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "gc.auto=0"]
    run(*command, "init", "--quiet", "--template=")
    for number in itertools.count(1):
        (directory / f"file{number % 5}").write_text(f"{number}\n")
        run(*command, "add", ".")
        yield
        run(*command, "commit", "--quiet", "--message", number)
        yield
        expect(run(*command, "show", f"HEAD:file{number % 5}") == f"{number}\n", "a commit has other content")


def sqlite(directory: Path):
    with contextlib.closing(sqlite3.connect(directory / "database", timeout=0)) as database:
        database.execute("create table numbers (number, padding)")
        for number in itertools.count(1):
            with database:
                database.execute("insert into numbers values (?, randomblob(500))", (number,))
            expect(database.execute("select count(*) from numbers").fetchone() == (number,), "a row is lost")
            yield


def save(directory: Path):
    for number in itertools.count():
        content = f"version {number}\n".encode() * 300
        with open(directory / "document.new", "xb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        os.rename(directory / "document.new", directory / "document")
        # Unlike `read_bytes`, this raises an error for EAGAIN.
        with open(directory / "document", "rb") as file:
            expect(os.read(file.fileno(), 2 * len(content)) == content, "the saved file has other content")
        yield


def rsync(_directory: Path):
    backup = Path("/tmp/backup")
    backup.mkdir(exist_ok=True)
    # With a complete backup to begin with, rsync spends its time on the listing.
    for number in range(FILES):
        os.close(os.open(backup / f"file-{number:05}", os.O_CREAT))
    while True:
        run("rsync", "-a", "--delete", "--size-only", f"{MOUNT}/many/", backup)
        left = len(os.listdir(backup))
        if left != FILES:
            raise OSError(f"short listing: rsync has kept {left} of {FILES} files, and reported success")
        yield


def qcow2(directory: Path):
    image = directory / "disk.qcow2"
    run("qemu-img", "create", "-q", "-f", "qcow2", image, "64M")
    for number in itertools.count():
        offsets = [(number * 8 + block) * 65536 % (64 << 20) for block in range(8)]
        steps = [f"{step} -q -P {number % 255} {offset} 16k" for step in ("write", "read") for offset in offsets]
        run("qemu-io", "--cache=none", *(f"--cmd={step}" for step in [*steps, "flush"]), image)
        yield
        run("qemu-img", "check", image)


def postgresql(_directory: Path):
    """The data directory is always the same, so what was committed must be there after a crash."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    control = [programs / "pg_ctl", "--pgdata", MOUNT / "postgresql", "--log", "/tmp/postgresql.log", "--timeout=300"]
    Path("/tmp/postgresql.log").write_text("")
    # Without `syncfs`, a recovery syncs each file, which takes most of a minute in this kernel.
    settings = ("listen_addresses=", "client_min_messages=warning", "recovery_init_sync_method=syncfs")
    run(*control, f"--options=-k /tmp {' '.join(f'-c {setting}' for setting in settings)}", "start")
    command = [programs / "psql", "-h", "/tmp", "-d", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1"]
    try:
        with subprocess.Popen(command, stdin=-1, stdout=-1, stderr=subprocess.STDOUT, text=True) as client:

            def ask(statements: str) -> int:
                print(statements, "select count(*) from numbers;", file=client.stdin, flush=True)
                if not (answer := client.stdout.readline().strip()).isdigit():
                    log = Path("/tmp/postgresql.log").read_text().splitlines()
                    raise OSError(f"{answer} {[line for line in log if 'PANIC' in line or 'FATAL' in line][:1]}")
                return int(answer)

            count = ask("create table if not exists numbers (padding text);")
            expect(count >= postgresql.committed, "a committed row is lost")
            while True:
                count += 1
                checkpoint = "checkpoint;" if count % 50 == 0 else ""
                expect(ask(f"insert into numbers values ({count}); {checkpoint}") == count, "a row is lost")
                postgresql.committed = count
                yield
    finally:
        subprocess.run([*control, "--mode=immediate", "stop"], capture_output=True)


postgresql.committed = 0
PROGRAMS = {program.__name__: program for program in (probe, tar, git, sqlite, save, rsync, qcow2, postgresql)}


def repeat(name: str) -> None:
    for attempt in itertools.count():
        started_at = time.time()
        try:
            directory = MOUNT / f"{name}-{attempt}"
            directory.mkdir()
            with contextlib.closing(PROGRAMS[name](directory)) as steps:
                for _ in steps:
                    report(name, seconds=time.time() - started_at)
                    if STOP_FILE.exists():
                        return
                    started_at = time.time()
        except (OSError, sqlite3.Error, WrongResult) as error:
            report(name, seconds=time.time() - started_at, error=f"{type(error).__name__}: {error}")
        time.sleep(0.5)
        if STOP_FILE.exists():
            return


if __name__ == "__main__":
    share, options, FILES, names = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4:]
    # PostgreSQL refuses root, and a data directory that others can read.
    run("mount", "-t", "cifs", share, MOUNT, "-o", f"{options},uid={NOBODY},gid={NOBODY},dir_mode=0700,file_mode=0700")
    shutil.chown("/dev/shm", NOBODY)
    os.setgid(NOBODY)
    os.setuid(NOBODY)
    os.chdir("/tmp")
    # With threads, the child of one program would briefly inherit the files of another, and delay their close.
    processes = [multiprocessing.get_context("fork").Process(target=repeat, args=(name,)) for name in names]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    sys.exit(any(process.exitcode for process in processes))
