"""The examples of the manual, and `chaos --mount`, without root."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from ..conftest import REPOSITORY
from .control import AS_NOBODY, NOBODY


@pytest.fixture
def home(program):
    """A directory of the user, with the program in it."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copy(program, directory)
        if os.geteuid() == 0:
            shutil.chown(directory, NOBODY)
        yield Path(directory)


def start(home: Path, *command, privileges: tuple[str, ...] = (), as_root: tuple[str, ...] = ()) -> subprocess.Popen:
    prefix = [*as_root, *AS_NOBODY, *privileges] if os.geteuid() == 0 else []
    environment = os.environ | {"HOME": str(home), "TMPDIR": str(home), "HOLDFAST_BIN": str(home / "holdfast")}
    return subprocess.Popen(
        [*prefix, *command], cwd=home, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )


def test_the_pytest_example_runs_four_times_at_once(home):
    shutil.copytree(REPOSITORY / "examples/pytest", home / "example")
    # Python itself may lie in a directory that only root can read.
    may_read = ("--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search")
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "example"]
    runs = [start(home, *command, f"--basetemp={home}/{number}", privileges=may_read) for number in range(4)]
    for output in [run.communicate()[0] for run in runs]:
        assert "1 passed" in output, output


@pytest.mark.slow
def test_chaos_mounts_without_root(home):
    write = ["dd", "if=/dev/zero", "of={mount}/data", "bs=64k", "count=4", "oflag=sync"]
    chaos = [home / "holdfast", "chaos", "--mount", "--rounds", "1", "--faults", "slow@write:2", "--", *write]
    # udev opens this device to all users, but a machine without udev does not.
    open_tun = 'mount -t tmpfs tmpfs /dev/net && mknod -m 666 /dev/net/tun c 10 200 && exec "$@"'
    run = start(home, *chaos, as_root=("unshare", "--mount", "sh", "-c", open_tun, "sh"))
    output = run.communicate()[0]
    assert run.returncode == 0 and " survived (" in output, output
