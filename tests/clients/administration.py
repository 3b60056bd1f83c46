"""Commands of `holdfast` and smbclient whose refusals a test wants to look at."""

import os
import re
import signal
import subprocess
import time

from devcluster import binary
from smbtools import run


def holdfast(cluster, *arguments, node=1, **options):
    return run(binary(), *arguments, "--node-dir", cluster.node_dir(node), **options)


def volume_of(cluster):
    settings = (cluster.node_dir(1) / "node.toml").read_text()
    return cluster.node_dir(1) / re.search(r'\[\[volume\]\]\nid = 1\npath = "(.*)"', settings)[1]


def attempt(client, *commands):
    """The output of an `Smbclient`, also if a command fails."""
    words = [str(word) for word in client.call] + ["-c", ";".join(commands)]
    return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout


def expect_status(client, command, status):
    output = attempt(client, command)
    assert f"NT_STATUS_{status}" in output, f"{command}: expected {status}: {output}"


def wait_until(what, condition, seconds=60):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.05)


def restart(cluster, node):
    pid = cluster.pid(node)
    os.kill(pid, signal.SIGKILL)
    wait_until("the node restarts", lambda: cluster.pid(node) != pid)
    cluster.wait_all()
