"""A thousand users log on at once while other programs keep two cores busy. The host's name service stalls at first.
Each must have its Unix ids and keep its connection.

Needs root: the users are added to /etc/passwd in a mount namespace of the test's own.
"""

import argparse
import asyncio
import collections
import contextlib
import fcntl
import hmac
import os
import pathlib
import resource
import signal
import struct
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

import spnego
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.cmac import CMAC
from devcluster import DevCluster, binary
from kerberos import enter_own_host, replace_file, run
from runner import check

FIRST_UID = 20_000
NT_HASH = "8846F7EAEE8FB117AD06BDD830B7586C"
NEGOTIATE, SESSION_SETUP, TREE_CONNECT, CREATE, CLOSE, WRITE = 0, 1, 3, 5, 6, 9
STATUS_PENDING, STATUS_MORE_PROCESSING_REQUIRED = 0x103, 0xC0000016
FILE_OPEN, FILE_CREATE = 1, 2
READ_AND_WRITE = 0x12019F
SIGNED = 8
NAME_SERVICE_STALL_SECONDS = 3
# A limit for a server that hangs, not a demand for speed.
TIMEOUT_SECONDS = 300


class StatusError(Exception):
    """The server has refused a request."""


class Connection:
    """An SMB 3.0 client with one request at a time. A thousand clients of smbprotocol would slow each other down."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.message_id = 0
        self.session_id = 0
        self.tree_id = 0
        self.signing_key = None

    async def call(self, step, opcode, body, expected=0):
        flags = SIGNED if self.signing_key else 0
        fields = (64, min(opcode, 1), 0, opcode, 8, flags, 0, self.message_id, 0, self.tree_id, self.session_id)
        message = b"\xfeSMB" + struct.pack("<HHIHHIIQIIQ16x", *fields) + body
        self.message_id += 1
        if self.signing_key:
            signature = CMAC(AES(self.signing_key))
            signature.update(message)
            message = message[:48] + signature.finalize() + message[64:]
        self.writer.write(len(message).to_bytes(4, "big") + message)
        status = STATUS_PENDING
        while status == STATUS_PENDING:
            try:
                length = int.from_bytes(await self.reader.readexactly(4), "big")
                response = await self.reader.readexactly(length)
            except (asyncio.IncompleteReadError, ConnectionError) as error:
                raise ConnectionError(f"{step}: disconnected") from error
            (status,) = struct.unpack_from("<I", response, 8)
        if status != expected:
            raise StatusError(f"{step}: status {status:#x}")
        return response

    async def log_on(self, user):
        await self.call("negotiate", NEGOTIATE, struct.pack("<HHHHI16s8xH", 36, 1, 2, 0, 0, os.urandom(16), 0x300))
        context = spnego.client(spnego.NTLMHash(user, nt_hash=NT_HASH), protocol="ntlm")
        challenge = None
        for expected in (STATUS_MORE_PROCESSING_REQUIRED, 0):
            token = context.step(challenge)
            body = struct.pack("<HBBIIHHQ", 25, 0, 2, 0, 0, 88, len(token), 0) + token
            response = await self.call("logon", SESSION_SETUP, body, expected)
            (self.session_id,) = struct.unpack_from("<Q", response, 40)
            challenge = response[struct.unpack_from("<H", response, 68)[0] :]
        # [MS-SMB2] 3.1.4.2
        derivation = b"\0\0\0\1SMB2AESCMAC\0\0SmbSign\0\0\0\0\x80"
        self.signing_key = hmac.digest(context.session_key[:16], derivation, "sha256")[:16]

    async def connect_tree(self, share):
        path = rf"\\holdfast\{share}".encode("utf-16-le")
        response = await self.call("tree connect", TREE_CONNECT, struct.pack("<HHHH", 9, 0, 72, len(path)) + path)
        (self.tree_id,) = struct.unpack_from("<I", response, 36)

    async def write_file(self, step, path, disposition):
        name = path.encode("utf-16-le")
        fields = (57, 0, 0, 2, READ_AND_WRITE, 0, 7, disposition, 0, 120, len(name), 0, 0)
        response = await self.call(step, CREATE, struct.pack("<HBBI16xIIIIIHHII", *fields) + name)
        file_id = response[128:144]
        await self.call(step, WRITE, struct.pack("<HHIQ16s16x", 49, 112, 4, 0, file_id) + b"data")
        await self.call(step, CLOSE, struct.pack("<HHI16s", 24, 0, 0, file_id))


async def work(cluster, node, user, connections):
    """Logs on, and uses a file that only the user's Unix id may use. Returns the outcome as text."""
    try:
        connection = Connection(*await asyncio.open_connection(cluster.address(node), cluster.port))
        connections.append(connection)
        await connection.log_on(user)
        await connection.connect_tree(cluster.share)
        await connection.write_file("new file", rf"new\{user}", FILE_CREATE)
        await connection.write_file("own file", rf"own\{user}", FILE_OPEN)
    except (OSError, StatusError) as error:
        return str(error)
    return "ok"


async def stall_name_service():
    """Delays every reader of /etc/passwd by a file lease, for some seconds from the first lookup on."""
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    passwd = os.open("/etc/passwd", os.O_RDONLY)
    try:
        fcntl.fcntl(passwd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        while fcntl.fcntl(passwd, fcntl.F_GETLEASE) == fcntl.F_WRLCK:
            await asyncio.sleep(0.05)
        await asyncio.sleep(NAME_SERVICE_STALL_SECONDS)
    finally:
        os.close(passwd)


async def work_at_once(cluster, users):
    connections = []
    clients = [work(cluster, index % cluster.count + 1, user, connections) for index, user in enumerate(users)]
    _, *outcomes = await asyncio.wait_for(asyncio.gather(stall_name_service(), *clients), TIMEOUT_SECONDS)
    for connection in connections:
        connection.writer.close()
    return collections.Counter(outcomes)


def add_users(cluster, users):
    """Adds the users to the host and to the cluster, each with a file of mode 0600."""
    share = cluster.dir / "cluster" / "volume"
    (share / "own").mkdir()
    (share / "new").mkdir()
    passwd = pathlib.Path("/etc/passwd").read_text()
    smbpasswd = ""
    for uid, user in enumerate(users, FIRST_UID):
        passwd += f"{user}:x:{uid}:{uid}::/nonexistent:/usr/sbin/nologin\n"
        smbpasswd += f"{user}:{uid}:{'X' * 32}:{NT_HASH}:[U          ]:LCT-00000000:\n"
        (share / "own" / user).touch(0o600)
        os.chown(share / "own" / user, uid, uid)
    replace_file("/etc/passwd", cluster.dir / "passwd", passwd)
    (cluster.dir / "smbpasswd").write_text(smbpasswd)
    run(binary(), "user", "import", cluster.dir / "smbpasswd", "--node-dir", cluster.node_dir(1))


@contextlib.contextmanager
def busy_loop():
    process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", "sh", "-c", "while :; do :; done"])
    try:
        yield
    finally:
        process.kill()
        process.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--users", type=int, default=1000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--busy-loops", type=int, default=2, help="processes that only use CPU time")
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        print("skipped: it takes root")
        return
    enter_own_host()
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    users = [f"user{number}" for number in range(arguments.users)]
    with DevCluster(nodes=arguments.nodes) as cluster, contextlib.ExitStack() as stack:
        add_users(cluster, users)
        for _ in range(arguments.busy_loops):
            stack.enter_context(busy_loop())
        begun = time.monotonic()
        outcomes = asyncio.run(work_at_once(cluster, users))
        print(f"{dict(outcomes)} in {time.monotonic() - begun:.1f} s")
        check(outcomes["ok"] == len(users), "not every user could work")


main()
