"""A backup program: Remote VSS by impacket. ndrdump validates each response."""

import pathlib
import re
import struct
import subprocess
import sys
import tempfile
import types
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "real_clients"))
from administration import expect_status
from impacket.dcerpc.v5 import rpcrt, transport
from impacket.uuid import uuidtup_to_bin
from ndr import Interface, string
from smbtools import Smbclient, run

FSRVP = uuidtup_to_bin(("a8e0653c-2744-4389-a61d-7373df8b2292", "1.0"))
VERSION, CONTEXT, START, ADD, COMMIT, EXPOSE, RECOVER, ABORT, SUPPORTED, COPIED, MAPPING, DELETE, PREPARE = range(13)
AUTO_RECOVERY = 0x400000
ACCESS_DENIED = 0x80070005
NOT_SUPPORTED = 0x8004230C
TIMEOUT_MILLIS = 60_000
# smbtorture needs this name.
SHARE = "fsrvp_share"
# seq_timeout needs a server whose timers are shortened.
TORTURE_TESTS = (
    "share_sd enum_created sc_share_io bad_id sc_set_abort create_simple set_ctx get_version is_path_supported"
)


def unc(share):
    return string(rf"\\files\{share}")


class Agent:
    """The service on one node. `server` is an address, a port, a user and a password."""

    def __init__(self, server):
        address, port, user, password = server
        self.directory = tempfile.TemporaryDirectory()
        pipe = transport.SMBTransport(address, port, r"\FssagentRpc", user, password)
        site = types.SimpleNamespace(dir=pathlib.Path(self.directory.name))
        self.interface = Interface(site, "FileServerVssAgent", FSRVP, pipe, rpcrt.RPC_C_AUTHN_LEVEL_PKT_INTEGRITY)

    def call(self, opnum, *arguments, status=0):
        response = self.interface.call(opnum, *arguments, expect="result")
        (returned,) = struct.unpack("<L", response[-4:])
        assert returned == status, f"method {opnum}: {returned:#x}"
        return response[:-4]

    def start(self, context=0):
        self.call(CONTEXT, context)
        return self.call(START, uuid.uuid4().bytes)

    def prepare(self, *shares, context=0):
        """The ids of a new set and its copies."""
        set_id = self.start(context)
        copies = [self.call(ADD, uuid.uuid4().bytes, set_id, unc(share)) for share in shares]
        self.call(PREPARE, set_id, TIMEOUT_MILLIS)
        return set_id, *copies

    def commit_and_expose(self, set_id):
        self.call(COMMIT, set_id, TIMEOUT_MILLIS)
        self.call(EXPOSE, set_id, TIMEOUT_MILLIS)

    def exposed_name(self, set_id, copy, share):
        name = f"{share}@{{{uuid.UUID(bytes_le=copy)}}}"
        assert name.encode("utf-16le") in self.call(MAPPING, copy, set_id, unc(share), 1)
        return name


def write(client, name, text):
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        client.do(f"put {file.name} {name}")


def read(client, name):
    return client.do(f"get {name} -")


def check_samba_clients(server):
    address, port, user, password = server
    account = ["-p", port, "-U", f"{user}%{password}"]

    def rpcclient(command):
        return run("rpcclient", address, *account, "-c", command)

    assert "versions from 1 to 1" in rpcclient("fss_get_sup_version")
    assert "supports shadow copy" in rpcclient(f"fss_is_path_sup {SHARE}")
    set_id, copy = re.search(
        r"(\S+)\((\S+)\): share .* exposed", rpcclient(f"fss_create_expose backup ro {SHARE}")
    ).groups()
    assert f"{SHARE}@{{{copy}}}" in rpcclient(f"fss_get_mapping {SHARE} {set_id} {copy}")
    assert "has an associated" in rpcclient(f"fss_has_shadow_copy {SHARE}")
    rpcclient(f"fss_recovery_complete {set_id}")
    assert "deleted" in rpcclient(f"fss_delete {SHARE} {set_id} {copy}")
    tests = [f"rpc.fsrvp.fsrvp.{name}" for name in TORTURE_TESTS.split()]
    with tempfile.TemporaryDirectory() as directory:
        command = ["smbtorture", f"//{address}/{SHARE}", *map(str, account), *tests]
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=300, check=False)
    assert done.stdout.count("success: ") == len(tests), done.stdout + done.stderr


def check_failover(servers, kill_first):
    """The first of three nodes is killed between prepare and commit. The others finish the set."""
    first, second, third = servers
    set_id, copy = Agent(first).prepare(SHARE)
    write(Smbclient(*first, SHARE), "database", "frozen")
    kill_first()
    original = Smbclient(*third, SHARE)
    write(original, "journal", "frozen")
    stream = "s" * 100_000
    write(original, "journal:stream", stream)
    Agent(second).commit_and_expose(set_id)
    write(original, "database", "thawed")
    original.do("del journal")
    agent = Agent(third)
    name = agent.exposed_name(set_id, copy, SHARE)
    agent.call(RECOVER, set_id)
    for server in (second, third):
        shadow = Smbclient(*server, name)
        contents = [read(shadow, "database"), read(shadow, "journal")]
        assert contents == ["frozen", "frozen"], contents
        assert read(shadow, "journal:stream") == stream and "journal" in shadow.do("ls")
        expect_status(shadow, "del database", "ACCESS_DENIED")
    agent.call(DELETE, set_id, copy, unc(SHARE))
    expect_status(Smbclient(*third, name), "ls", "BAD_NETWORK_NAME")
