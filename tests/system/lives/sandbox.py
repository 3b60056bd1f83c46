"""Runs a function in namespaces of its own, so that no mount, process or file of a life outlasts it. Needs root."""

import ctypes
import os
import pickle
import signal
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from ..processes import run

CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x20000000, 0x40000000
PR_SET_PDEATHSIG, MNT_DETACH = 1, 2
# Images in memory make syncs cheap. libfaketime leaves its semaphores in the same directory.
SCRATCH = Path("/dev/shm")
LIBC = ctypes.CDLL(None, use_errno=True)


class Sandbox:
    """A process that calls `function`. It can be passed to `select`, and is readable once the result is there."""

    def __init__(self, function: Callable[[], object]) -> None:
        reader, writer = os.pipe()
        self.pid = os.fork()
        if self.pid == 0:
            exit_after(lambda: supervise(function, writer))
        os.close(writer)
        self.pipe = os.fdopen(reader, "rb")

    def fileno(self) -> int:
        return self.pipe.fileno()

    def result(self) -> tuple[object, float]:
        """What the function has returned, and the CPU seconds of all its processes."""
        with self.pipe:
            pickled = self.pipe.read()
        _, status, usage = os.wait4(self.pid, 0)
        assert status == 0, "the sandbox has failed: see its errors above"
        return pickle.loads(pickled), usage.ru_utime + usage.ru_stime


def exit_after(work: Callable[[], None]) -> NoReturn:
    """The body of a forked process, which must neither outlive its parent nor return into the parent's code."""
    try:
        LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        work()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def supervise(function: Callable[[], object], writer: int) -> None:
    def work() -> None:
        prepare_namespaces()
        with os.fdopen(writer, "wb") as pipe:
            pickle.dump(function(), pipe)

    if LIBC.unshare(CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create namespaces")
    # The child is process 1 of the new namespace, whose end kills all others.
    run_in_child(lambda: run_in_child(work))


def run_in_child(work: Callable[[], None]) -> None:
    """Also collects the orphans of process 1. To restic, a zombie would still hold its lock."""
    child = os.fork()
    if child == 0:
        exit_after(work)
    while (ended := os.wait())[0] != child:
        pass
    assert ended[1] == 0


def prepare_namespaces() -> None:
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "proc", "proc", "/proc")
    # Inherited mounts would keep the loop devices of other tests busy.
    for device, path, *_ in map(str.split, reversed(Path("/proc/self/mounts").read_text().splitlines())):
        if device.startswith("/dev/loop") and path.startswith(f"{tempfile.gettempdir()}/"):
            LIBC.umount2(os.fsencode(path), MNT_DETACH)
    for directory in (SCRATCH, "/run"):
        run("mount", "-t", "tmpfs", "scratch", directory)
    run("chmod", "755", "/run")
    run("ip", "link", "set", "lo", "up")
    tempfile.tempdir = str(SCRATCH)


def publish(program: Path) -> Path:
    """Gives the program a path that every user can reach, and that `holdfast backup accept` takes."""
    path = SCRATCH / program.name
    path.touch()
    run("mount", "--bind", program, path)
    return path
