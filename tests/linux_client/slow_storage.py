#!/usr/bin/env python3
"""smbclient and the Linux kernel's client work on a node whose storage takes 0.7 s for each call, so that requests get
interim responses. strace delays the node's system calls. Needs root, strace and Debian's user-mode-linux."""

import concurrent.futures
import contextlib
import fcntl
import os
import pathlib
import re
import subprocess
import sys
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests" / "clients"), str(ROOT / "tests" / "real_clients")]

from devcluster import DevCluster
from linux_client import LinuxClient, lacks
from mounts import enter_own_network

DELAY_MICROSECONDS = 700_000
# Calls that only the volume gets. The write-ahead log stays fast: it syncs with fsync and fdatasync.
DELAYED_CALLS = "openat2,getdents64,preadv2,pwritev2,renameat2,unlinkat,mkdirat"
CONTENT = b"slow but right\n"
SHARE = f"//127.0.0.1/{DevCluster.share}"
MOUNT = pathlib.Path("/mnt/share")
TIMEOUT_SECONDS = 600
# Counters in /proc/fs/cifs/Stats of requests that the kernel client has to send, and none of which may fail.
KERNEL_REQUESTS = ["TreeConnects", "Flushes", "Reads", "Writes", "Locks", "SetInfos", "OplockBreaks"]


@contextlib.contextmanager
def delayed_storage(pid, trace):
    """Delays the storage calls of a process for the duration of the block."""
    injection = f"inject={DELAYED_CALLS}:delay_enter={DELAY_MICROSECONDS}"
    command = ["strace", "-f", "-p", str(pid), "-o", trace, "-e", f"trace={DELAYED_CALLS}", "-e", injection]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        try:
            first_line = strace.stderr.readline()
            assert "attached" in first_line, f"strace: {first_line}"
            yield
        finally:
            strace.terminate()
            strace.communicate()


def smbclient_command(port, protection, commands):
    return [
        "smbclient",
        SHARE,
        f"--port={port}",
        f"--user={DevCluster.user}%{DevCluster.password}",
        f"--client-protection={protection}",
        f"--timeout={TIMEOUT_SECONDS}",
        f"--command={commands}",
    ]


def smbclient(port, protection, commands):
    command = smbclient_command(port, protection, commands)
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    output = done.stdout + done.stderr
    assert done.returncode == 0 and "NT_STATUS" not in output, f"smbclient {commands}: {output}"
    return output


def work_with_smbclient(cluster, protection):
    source = cluster.dir / f"{protection}-source"
    copy = cluster.dir / f"{protection}-copy"
    source.write_bytes(CONTENT)
    name = f"{protection}.txt"
    commands = [
        f"put {source} {protection}.new",
        f"rename {protection}.new {name}",
        f"get {name} {copy}",
        f"ls {protection}*",
        "echo 1 x",
        "tdis",
        "logoff",
    ]
    output = smbclient(cluster.port, protection, ";".join(commands))
    assert copy.read_bytes() == CONTENT
    assert name in output and "tdis successful" in output and "logoff successful" in output, output
    print(f"smbclient, {protection}: right", flush=True)


def watch_with_smbclient(cluster):
    """Waits for the notification of a file that another client saves."""
    command = ["timeout", str(TIMEOUT_SECONDS), "stdbuf", "-oL", *smbclient_command(cluster.port, "sign", "notify /")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as watcher:
        try:
            line = watcher.stdout.readline()
        finally:
            watcher.terminate()
    assert re.match(r"000\d (sign|encrypt|kernel)\.", line), f"smbclient notify: {line}"
    print("smbclient, notify: right", flush=True)


def work_on_mount(port):
    """Runs under the user-mode kernel."""
    account = f"username={DevCluster.user},password={DevCluster.password}"
    # Without its cache, the client sends each read and write to the server.
    options = f"port={port},vers=3.1.1,persistenthandles,cache=none,{account}"
    MOUNT.mkdir()
    subprocess.run(["mount", "-t", "cifs", SHARE, MOUNT, "-o", options], check=True)
    with (MOUNT / "kernel.new").open("wb", buffering=0) as file:
        file.write(CONTENT)
        os.fsync(file.fileno())
        # This breaks the kernel's lease. Only then does the kernel send its locks to the server.
        assert CONTENT.decode() in smbclient(port, "sign", "get kernel.new -")
        fcntl.lockf(file, fcntl.LOCK_EX)
    (MOUNT / "kernel.new").rename(MOUNT / "kernel.txt")
    assert (MOUNT / "kernel.txt").read_bytes() == CONTENT
    assert "kernel.txt" in os.listdir(MOUNT)
    (MOUNT / "kernel.txt").unlink()
    statistics = pathlib.Path("/proc/fs/cifs/Stats").read_text()
    assert "0 session 0 share reconnects" in statistics, statistics
    for requests in KERNEL_REQUESTS:
        assert re.search(rf"^{requests}: [1-9]\d* (total|sent) 0 failed", statistics, re.MULTILINE), statistics
    subprocess.run(["umount", MOUNT], check=True)
    print("kernel client: right", flush=True)


def work_with_kernel(cluster):
    with LinuxClient(sys.executable, pathlib.Path(__file__).resolve(), "--on-mount", cluster.port) as client:
        assert client.wait(TIMEOUT_SECONDS) == 0, "the kernel client failed"


def main():
    if sys.argv[1:2] == ["--on-mount"]:
        return work_on_mount(*sys.argv[2:])
    if lacking := lacks({"strace": "strace", "smbclient": "smbclient"}):
        sys.exit(f"cannot run here: {lacking}")
    enter_own_network()
    with DevCluster(nodes=1) as cluster:
        # One client signs, and one encrypts.
        cluster.set_encryption("marked-shares")
        trace = cluster.dir / "trace"
        begun = time.monotonic()
        with delayed_storage(cluster.pid(1), trace), concurrent.futures.ThreadPoolExecutor(4) as pool:
            jobs = [pool.submit(work_with_smbclient, cluster, protection) for protection in ("sign", "encrypt")]
            jobs += [pool.submit(job, cluster) for job in (watch_with_smbclient, work_with_kernel)]
            failures = [str(job.exception()) for job in jobs if job.exception()]
        assert not failures, "\n".join(failures)
        delayed = trace.read_text().count("(DELAYED)")
        assert delayed > 0, "no call was delayed"
        print(f"{delayed} storage calls were delayed; {time.monotonic() - begun:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
