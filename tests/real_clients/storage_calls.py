"""Calls to a file system that is not local: how many each operation takes, and that nothing else waits for them.

The file system is bindfs without caches. Like ceph-fuse it is FUSE, and has neither birth times nor nameless files.
Stopping its process makes every call hang. Needs root, bindfs and strace.
"""

import argparse
import collections
import contextlib
import itertools
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import DevCluster, binary
from holdclient import Client
from kerberos import enter_own_host
from runner import check, run_each
from smbprotocol.exceptions import NoMoreFiles
from smbprotocol.file_info import FileAllInformation, FileInformationClass, FileRenameInformation
from smbprotocol.open import CreateDisposition, CreateOptions, SMB2QueryInfoRequest, SMB2SetInfoRequest
from smbtools import run

# The most system calls on the volume, for a file in a directory of the share's root.
BUDGET = {
    "stat": 29,
    "open_and_close": 26,
    "create_and_delete": 47,
    "create_and_delete_persistently": 83,
    "read": 1,
    "write": 2,
    "rename": 52,
    "list_50_files": 333,
}
# Background work makes calls as well, so the repetition with the fewest counts.
REPETITIONS = 7
# More than the calls that a volume runs at the same time.
HANGING_READS = 300
# A limit for a server that hangs, not a demand for speed.
TIMEOUT_SECONDS = 30

READ_ATTRIBUTES = 0x80
GENERIC_READ = 0x120089
PLAIN = {"persistent": False, "durable": False, "lease": 0}
DELETE_ON_CLOSE = CreateOptions.FILE_NON_DIRECTORY_FILE | CreateOptions.FILE_DELETE_ON_CLOSE
# A line of `strace -f -ttt` that begins a call: thread, time, name, arguments.
CALL = re.compile(r"(\d+) +([\d.]+) (\w+)\((.*)")


def wait_until(condition, failure):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        check(time.monotonic() < deadline, failure)
        time.sleep(0.02)


class FuseMount:
    def __init__(self, source, point):
        self.point = point
        for directory in (source, point):
            directory.mkdir()
        # Without the forwarding of locks, the kernel learns that `close` need not wait for bindfs.
        options = ["--multithreaded", "--enable-lock-forwarding"]
        options += ["-o", "attr_timeout=0,entry_timeout=0,negative_timeout=0,direct_io"]
        self.process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", "bindfs", "-f", *options, source, point])
        wait_until(point.is_mount, "bindfs does not mount")

    @contextlib.contextmanager
    def hanging(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def close(self):
        run("umount", "--lazy", self.point)
        self.process.kill()
        self.process.wait()


class Server:
    """One node. Volume 1 is local, with a FUSE mount at `below` in its share. Volume 2 is a FUSE mount."""

    def __init__(self, cluster, scratch, stack):
        self.cluster = cluster
        self.scratch = scratch
        self.volume = FuseMount(scratch / "volume-source", scratch / "volume")
        stack.callback(self.volume.close)
        with (cluster.node_dir(1) / "node.toml").open("a") as config:
            config.write(f'\n[[volume]]\nid = 2\npath = "{self.volume.point}"\n')
        previous = cluster.pid(1)
        os.kill(previous, signal.SIGTERM)
        wait_until(lambda: cluster.pid(1) != previous, "the node does not restart")
        cluster.wait_all()
        self.add_share("plain", self.volume.point, "--volume", 2, "--not-continuously-available")
        self.add_share("available", self.volume.point, "--volume", 2)
        local = cluster.dir / "cluster" / "volume"
        self.add_share("local", local)
        self.below = FuseMount(scratch / "below-source", local / "local" / "below")
        stack.callback(self.below.close)

    def add_share(self, name, volume, *options):
        (volume / name).mkdir()
        (volume / name).chmod(0o777)
        run(binary(), "share", "add", name, "--path", name, *options, "--node-dir", self.cluster.node_dir(1))

    def connect(self, share):
        client = Client(self.cluster.user, self.cluster.password, share, self.cluster.port)
        return client.connect(self.cluster.address(1), timeout=TIMEOUT_SECONDS)


def send(client, request):
    return client.connection.send(request, client.session.session_id, client.tree.tree_connect_id)


def receive(client, pending):
    return client.connection.receive(pending, timeout=TIMEOUT_SECONDS)


def echo(client, credits=1):
    client.connection.echo(client.session.session_id, TIMEOUT_SECONDS, credits)


def close(file):
    receive(file.client, send(file.client, file.open.close(send=False)[0]))


def open_directory(client, name, options=0):
    return client.open(name, options=CreateOptions.FILE_DIRECTORY_FILE | options, **PLAIN)


def open_to_read(client, name):
    writer = client.open(name, **PLAIN)
    writer.write(0, b"data")
    writer.close()
    return client.open(name, access=GENERIC_READ, **PLAIN)


def call_with_info(handle, request, info):
    request["info_type"] = info.INFO_TYPE
    request["file_info_class"] = info.INFO_CLASS
    request["file_id"] = handle.file_id
    receive(handle.client, send(handle.client, request))


class Operations:
    """A method for each entry of BUDGET."""

    def __init__(self, server):
        self.client = server.connect("plain")
        self.available = server.connect("available")
        self.names = (rf"d\new{number}" for number in itertools.count())
        open_directory(self.available, "d").close()
        for name in ("d", r"d\listed"):
            open_directory(self.client, name).close()
        for name in [r"d\closed", *(rf"d\listed\{number}" for number in range(50))]:
            self.client.open(name, **PLAIN).close()
        self.file = self.client.open(r"d\open", **PLAIN)
        self.file.write(0, bytes(65536))

    def stat(self):
        file = self.client.open(r"d\closed", disposition=CreateDisposition.FILE_OPEN, access=READ_ATTRIBUTES, **PLAIN)
        request = SMB2QueryInfoRequest()
        request["output_buffer_length"] = 4096
        call_with_info(file, request, FileAllInformation)
        file.close()

    def open_and_close(self):
        self.client.open(r"d\closed", disposition=CreateDisposition.FILE_OPEN, **PLAIN).close()

    def create_and_delete(self):
        self.client.open(next(self.names), options=DELETE_ON_CLOSE, **PLAIN).close()

    def create_and_delete_persistently(self):
        file = self.available.open(next(self.names), options=DELETE_ON_CLOSE)
        check(file.is_persistent(), "the open is not persistent")
        file.close()

    def read(self):
        self.file.read(4096, 4096)

    def write(self):
        self.file.write(4096, bytes(4096))

    def rename(self):
        info = FileRenameInformation()
        info["file_name"] = next(self.names)
        request = SMB2SetInfoRequest()
        request["buffer"] = info
        call_with_info(self.file, request, info)

    def list_50_files(self):
        directory = open_directory(self.client, r"d\listed")
        with contextlib.suppress(NoMoreFiles):
            while True:
                directory.open.query_directory("*", FileInformationClass.FILE_ID_BOTH_DIRECTORY_INFORMATION)
        directory.close()


@contextlib.contextmanager
def traced(pid, log):
    options = ["-f", "-ttt", "-y", "-e", "trace=%file,%desc", "-o", log]
    tracer = subprocess.Popen(["strace", *options, "-p", str(pid)], stderr=subprocess.PIPE, text=True)
    try:
        first_line = tracer.stderr.readline()
        check("attached" in first_line, first_line)
        yield
    finally:
        tracer.terminate()
        tracer.communicate()


def is_storage_call(server, name, arguments):
    # Debug builds of Rust check each descriptor before they close it.
    if name == "fcntl" and "F_GETFD" in arguments:
        return False
    return str(server.volume.point) in arguments or "/proc/self/fd/" in arguments


def trace_operations(server):
    """Returns the calls of each repetition of each operation, and the calls of threads that wait for sockets."""
    operations = Operations(server)
    log = server.scratch / "trace"
    periods = collections.defaultdict(list)
    with traced(server.cluster.pid(1), log):
        for name, _ in itertools.product(BUDGET, range(REPETITIONS)):
            begun = time.time()
            getattr(operations, name)()
            # Descriptors are closed after the response.
            time.sleep(0.02)
            periods[name].append((begun, time.time()))
    calls = [found.groups() for found in map(CALL.match, log.read_text(errors="replace").splitlines()) if found]
    polling_threads = {thread for thread, _, name, _ in calls if name.startswith("epoll_") and "wait" in name}
    check(polling_threads, "the trace shows no thread that waits for sockets")
    calls = [call for call in calls if is_storage_call(server, *call[2:])]

    def calls_between(begun, ended):
        return collections.Counter(name for _, at, name, _ in calls if begun <= float(at) < ended)

    repetitions = {name: [calls_between(*period) for period in periods[name]] for name in BUDGET}
    return repetitions, [call for call in calls if call[0] in polling_threads]


def operations_keep_their_budgets_and_call_only_from_blocking_threads(server):
    repetitions, misplaced = trace_operations(server)
    exceeded = []
    for name, budget in BUDGET.items():
        fewest = min(repetitions[name], key=collections.Counter.total)
        print(f"    {name}: {fewest.total()} of {budget}: {dict(fewest.most_common())}")
        check(any(repetitions[name]), f"the trace shows no call of {name}")
        if fewest.total() > budget:
            exceeded.append(name)
    check(not misplaced, f"{len(misplaced)} calls by threads that serve sockets: {misplaced[:3]}")
    check(not exceeded, f"too many calls: {exceeded}")


def a_directory_can_be_removed_right_after_its_last_file(server):
    """libfuse, like NFS, keeps a removed file under another name until it is closed."""
    client = server.connect("plain")
    for _ in range(10):
        directory = open_directory(client, "emptied", CreateOptions.FILE_DELETE_ON_CLOSE)
        client.open(r"emptied\file", options=DELETE_ON_CLOSE, **PLAIN).close()
        directory.close()
        check(not (server.volume.point / "plain" / "emptied").exists(), "the directory is still there")


def check_that_others_are_served(server, waiting_clients):
    for client in waiting_clients:
        echo(client)
    newcomer = server.connect("local")
    file = newcomer.open("written")
    file.write(0, b"data")
    check(file.read(0, 4) == b"data", "the local volume returns other data")
    file.close()
    check(server.cluster.status(1), "the admin service does not answer")


def a_hanging_mount_below_a_local_volume_delays_nobody_else(server):
    client = server.connect("local")
    echo(client, credits=16)
    read, closed = (open_to_read(client, rf"below\{name}") for name in ("read", "closed"))
    with server.below.hanging():
        pending = send(client, read.open.read(0, 4, send=False)[0])
        close(closed)
        check_that_others_are_served(server, [client])
        check(pending.response is None or pending.async_id, "the mount does not hang")
    receive(client, pending)


def a_hanging_volume_delays_nobody_else(server):
    closer = server.connect("plain")
    closed = [open_to_read(closer, f"closed{number}") for number in range(4)]
    readers = [open_to_read(server.connect("plain"), "read") for _ in range(6)]
    for reader in readers:
        echo(reader.client, credits=128)
    with server.volume.hanging():
        pending = [
            (reader.client, send(reader.client, reader.open.read(0, 4, send=False)[0]))
            for reader in itertools.islice(itertools.cycle(readers), HANGING_READS)
        ]
        for file in closed:
            close(file)
        check_that_others_are_served(server, [closer, *(reader.client for reader in readers)])
    for client, request in pending:
        receive(client, request)


def main():
    argparse.ArgumentParser(description=__doc__).parse_args()
    if os.geteuid() != 0:
        print("skipped: it takes root")
        return
    enter_own_host()
    # With one worker, a call that blocks the node's shared runtime blocks all of it.
    os.environ["TOKIO_WORKER_THREADS"] = "1"
    tests = [
        operations_keep_their_budgets_and_call_only_from_blocking_threads,
        a_directory_can_be_removed_right_after_its_last_file,
        a_hanging_mount_below_a_local_volume_delays_nobody_else,
        a_hanging_volume_delays_nobody_else,
    ]
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-fuse-") as scratch,
        DevCluster(nodes=1) as cluster,
        contextlib.ExitStack() as stack,
    ):
        failed = run_each(tests, cluster, Server(cluster, pathlib.Path(scratch), stack))
    sys.exit(failed > 0)


main()
