"""Calls every RPC method that Holdfast serves, and has Samba's `ndrdump --validate` decode each response.

Clients differ in how strict they are. ndrdump checks what Windows checks: the sizes of arrays against the arguments
of the call, and the arms of unions. It is in Debian's package samba-testsuite.
"""

import os
import pathlib
import re
import signal
import socket
import struct
import subprocess
import sys
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from Cryptodome.Cipher import ARC4
from devcluster import DevCluster, binary, free_port
from impacket import crypto, ntlm
from impacket.dcerpc.v5 import epm, lsat, rpcrt, samr, srvs, transport, wkst
from impacket.uuid import uuidtup_to_bin
from runner import check, new_client, run_each
from smbtools import run

WITNESS = uuidtup_to_bin(("ccd8c074-d0e5-4a40-92b4-d074faa6ba28", "1.1"))
DSSETUP = uuidtup_to_bin(("3919286a-b10c-11d0-9ba8-00c04fd92ef5", "0.0"))
WITNESS_PORT = free_port()
NDR_32 = uuid.UUID("8a885d04-1ceb-11c9-9fe8-08002b104860").bytes_le + struct.pack("<HH", 2, 0)
NULL = 0
POINTER = 0x20000
NO_LIMIT = 0xFFFFFFFF
# A level for which no union has an arm.
UNDEFINED_LEVEL = 77
ADMINISTRATORS = (5, 32, 544)
UNKNOWN_SID = (5, 21, 1, 2, 3, 4)


def stub(*parts):
    """Joins 32-bit numbers and encoded values, each aligned to four bytes."""
    joined = b""
    for part in parts:
        joined += bytes(-len(joined) % 4)
        joined += struct.pack("<L", part) if isinstance(part, int) else part
    return joined


def characters(text):
    return stub(len(text), 0, len(text), text.encode("utf-16le"))


def string(text):
    return characters(text + "\0")


def unique_string(text):
    return stub(POINTER, string(text))


def sid(authority, *parts):
    return stub(len(parts), bytes([1, len(parts), 0, 0, 0, 0, 0, authority]), *parts)


class Interface:
    """A bound interface. Each response is validated together with its request."""

    def __init__(self, cluster, name, syntax, connection, level=rpcrt.RPC_C_AUTHN_LEVEL_NONE):
        self.directory = cluster.dir
        self.name = name
        self.rpc = connection.get_dce_rpc()
        self.rpc.set_auth_level(level)
        self.rpc.connect()
        self.rpc.bind(syntax)

    @classmethod
    def on_pipe(cls, cluster, name, syntax, pipe_name=None):
        account = {"username": cluster.user, "password": cluster.password}
        pipe = transport.SMBTransport(cluster.address(1), cluster.port, f"\\{pipe_name or name}", **account)
        return cls(cluster, name, syntax, pipe)

    @classmethod
    def over_tcp(cls, cluster, name, syntax, level):
        connection = transport.DCERPCTransportFactory(f"ncacn_ip_tcp:{cluster.address(1)}[{WITNESS_PORT}]")
        connection.set_credentials(cluster.user, cluster.password)
        return cls(cluster, name, syntax, connection, level)

    def call(self, opnum, *arguments, expect):
        """Returns the response. `expect` is a regular expression for its decoded form."""
        request = stub(*arguments)
        self.rpc.call(opnum, request)
        response = self.rpc.recv()
        request_file = self.directory / "request.ndr"
        request_file.write_bytes(request)
        response_file = self.directory / "response.ndr"
        response_file.write_bytes(response)
        command = ["ndrdump", "--validate", "-c", request_file, self.name, str(opnum), "out", response_file]
        dumped = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
        output = dumped.stdout + dumped.stderr
        # Samba's own encoding may differ in referent ids, but not in length.
        is_valid = dumped.returncode == 0 and "dump OK" in output and not re.search("unread bytes|orig bytes", output)
        check(is_valid and re.search(expect, output), f"{self.name} {opnum}, request {request.hex()}:\n{output}")
        return response


def holdfast(cluster, *words):
    return run(binary(), *words, "--node-dir", cluster.node_dir(1), timeout=60)


def tcp_tower(interface):
    floors = [(b"\x0d" + syntax[:18], syntax[18:]) for syntax in (interface, NDR_32)]
    floors += [(b"\x0b", bytes(2)), (b"\x07", bytes(2)), (b"\x09", socket.inet_aton("0.0.0.0"))]
    sides = (struct.pack("<H", len(side)) + side for floor in floors for side in floor)
    return struct.pack("<H", len(floors)) + b"".join(sides)


def endpoint_mapper(cluster):
    mapper = Interface.over_tcp(cluster, "epmapper", epm.MSRPC_UUID_PORTMAP, rpcrt.RPC_C_AUTHN_LEVEL_NONE)
    for interface in WITNESS, srvs.MSRPC_UUID_SRVS:
        tower = tcp_tower(interface)
        for max_towers in 1, 4, 500, 0:
            is_found = interface == WITNESS and max_towers > 0
            expect = rf"port +: \S+ \({WITNESS_PORT}\)" if is_found else "result +: 0x16c9a0d6"
            mapper.call(3, 1, bytes(16), 2, len(tower), len(tower), tower, bytes(20), max_towers, expect=expect)


def witness(cluster):
    service = Interface.over_tcp(cluster, "witness", WITNESS, rpcrt.RPC_C_AUTHN_LEVEL_PKT_INTEGRITY)
    service.call(0, expect="'node3'")
    name = unique_string("files")
    client = unique_string("tester")
    # The loss of the leader would be recorded only after an election.
    other = 2 if cluster.leader() == 3 else 3
    address = unique_string(cluster.address(other))
    service.call(1, 7, name, address, client, expect="WERR_REVISION_MISMATCH")
    handle = service.call(1, 0x10001, name, address, client, expect="WERR_OK")[:20]
    service.call(2, handle, expect="WERR_OK")
    service.call(3, handle, expect="WERR_NOT_FOUND")
    handle = service.call(4, 0x20000, name, unique_string(cluster.share), address, client, 0, 60, expect="WERR_OK")[:20]
    os.kill(cluster.pid(other), signal.SIGKILL)
    service.call(3, handle, expect="WITNESS_RESOURCE_STATE_UNAVAILABLE")
    cluster.wait_all()
    holdfast(cluster, "node", "drain", str(other))
    handle = service.call(1, 0x10001, name, address, client, expect="WERR_OK")[:20]
    service.call(3, handle, expect="WITNESS_NOTIFY_CLIENT_MOVE")


def server_service(cluster):
    service = Interface.on_pipe(cluster, "srvsvc", srvs.MSRPC_UUID_SRVS)
    container = stub(POINTER, 0, NULL)
    resume_handle = stub(POINTER, 0)
    for level in 0, 1, 2, 501, 502:
        service.call(15, NULL, level, level, container, NO_LIMIT, resume_handle, expect=f"'{cluster.share}'")
    service.call(15, NULL, UNDEFINED_LEVEL, UNDEFINED_LEVEL, NO_LIMIT, NULL, expect="WERR_INVALID_LEVEL")
    for level in 0, 1, 2, 501, 502, 1005:
        service.call(16, NULL, string(cluster.share), level, expect="WERR_OK")
        service.call(16, NULL, string("missing"), level, expect="WERR_NERR_NETNAMENOTFOUND")
    for level in 1004, 1501, UNDEFINED_LEVEL:
        service.call(16, NULL, string(cluster.share), level, expect="WERR_INVALID_LEVEL")
    for level in 100, 101, 102:
        service.call(21, NULL, level, expect="WERR_OK")
    for level in 502, 599, UNDEFINED_LEVEL:
        service.call(21, NULL, level, expect="WERR_INVALID_LEVEL")
    service.call(36, NULL, 1, 1, container, NO_LIMIT, NULL, expect=f"'{cluster.share}'")
    service.call(28, NULL, expect="WERR_OK")


def open_files(cluster):
    container = stub(POINTER, 0, NULL)
    service = Interface.on_pipe(cluster, "srvsvc", srvs.MSRPC_UUID_SRVS)
    service.call(9, NULL, NULL, NULL, 3, 3, container, NO_LIMIT, NULL, expect="WERR_ACCESS_DENIED")
    service.call(12, NULL, NULL, NULL, 10, 10, container, NO_LIMIT, NULL, expect="WERR_ACCESS_DENIED")
    service.call(8, NULL, unique_string(cluster.share), 1, 1, container, NO_LIMIT, NULL, expect="WERR_ACCESS_DENIED")
    service.call(16, NULL, string(cluster.share), 502, expect="sd +: NULL")
    holdfast(cluster, "user", "sid", cluster.user, "--group", "S-1-5-32-544")
    opened = new_client(cluster, 1).open("listed.txt")
    service = Interface.on_pipe(cluster, "srvsvc", srvs.MSRPC_UUID_SRVS)
    service.call(9, NULL, NULL, NULL, 2, 2, container, NO_LIMIT, NULL, expect="WERR_OK")
    service.call(9, NULL, NULL, NULL, 3, 3, container, NO_LIMIT, POINTER, 0, expect="listed.txt")
    service.call(9, NULL, NULL, NULL, UNDEFINED_LEVEL, UNDEFINED_LEVEL, NO_LIMIT, NULL, expect="WERR_INVALID_LEVEL")
    service.call(11, NULL, 0, expect="WERR_NERR_FILEIDNOTFOUND")
    opened.close()
    opened.client.drop()


def sessions(cluster):
    service = Interface.on_pipe(cluster, "srvsvc", srvs.MSRPC_UUID_SRVS)
    client = new_client(cluster, 2)
    container = stub(POINTER, 0, NULL)
    for level in 0, 1, 2, 10, 502:
        service.call(12, NULL, NULL, NULL, level, level, container, NO_LIMIT, NULL, expect="client +: '127")
    service.call(12, NULL, NULL, NULL, 0, 0, container, 50, POINTER, 0, expect="WERR_MORE_DATA")
    service.call(12, NULL, NULL, unique_string("nobody"), 1, 1, container, NO_LIMIT, NULL, expect="USERNOTFOUND")
    service.call(12, NULL, NULL, NULL, UNDEFINED_LEVEL, UNDEFINED_LEVEL, NO_LIMIT, NULL, expect="WERR_INVALID_LEVEL")
    for level in 0, 1:
        for qualifier in cluster.share, "ipc$", r"\\127.0.0.1":
            service.call(8, NULL, unique_string(qualifier), level, level, container, NO_LIMIT, NULL, expect="conn_id")
    service.call(8, NULL, NULL, 1, 1, container, NO_LIMIT, NULL, expect="WERR_INVALID_PARAMETER")
    service.call(13, NULL, NULL, NULL, expect="WERR_INVALID_PARAMETER")
    service.call(13, NULL, NULL, unique_string("nobody"), expect="CLIENTNAMENOTFOUND")
    client.drop()


def descriptor(*ace_types):
    """A security descriptor whose entries name Authenticated Users and GENERIC_ALL."""
    aces = b"".join(struct.pack("<BBHL", ace_type, 0, 20, 0x10000000) + sid(5, 11)[4:] for ace_type in ace_types)
    return struct.pack("<HH4L4H", 1, 0x8004, 0, 0, 0, 20, 2, 8 + len(aces), len(ace_types), 0) + aces


def share_permissions(cluster):
    service = Interface.on_pipe(cluster, "srvsvc", srvs.MSRPC_UUID_SRVS)
    share = string(cluster.share)
    allow, deny, audit = range(3)
    service.call(15, NULL, 502, 502, POINTER, 0, NULL, NO_LIMIT, NULL, expect="trustee +: S-1-1-0")
    for ace_types, status in ([allow, allow], "OK"), ([], "INVALID"), ([deny], "INVALID"), ([allow, audit], "INVALID"):
        value = descriptor(*ace_types)
        info = stub(POINTER, len(value), POINTER, len(value), value)
        service.call(17, NULL, share, 1501, 1501, info, POINTER, 0, expect=f"WERR_{status}")
        service.call(16, NULL, share, 502, expect=r"(?s)num_aces +: \S+ \(1\).*0x001f01ff.*trustee +: S-1-5-11")
    service.call(17, NULL, share, 1006, 1006, POINTER, NO_LIMIT, NULL, expect="WERR_OK")
    service.call(17, NULL, share, 1006, 1006, POINTER, 5, NULL, expect="WERR_NOT_SUPPORTED")
    service.call(17, NULL, share, 1004, 1004, POINTER, unique_string("new"), NULL, expect="WERR_NOT_SUPPORTED")
    service.call(17, NULL, string("missing"), 1005, 1005, POINTER, 0, NULL, expect="NETNAMENOTFOUND")


def domain_role(cluster, role="STANDALONE_SERVER"):
    service = Interface.on_pipe(cluster, "dssetup", DSSETUP, "lsarpc")
    for level, expect in (1, role), (2, "NOT_UPGRADING"), (3, "OP_IDLE"), (4, "WERR_INVALID_PARAMETER"):
        service.call(0, struct.pack("<H", level), expect=expect)


def counted_string(text):
    return stub(struct.pack("<HH", 2 * len(text), 2 * len(text)), POINTER, characters(text))


def account_manager(cluster):
    service = Interface.on_pipe(cluster, "samr", samr.MSRPC_UUID_SAMR)
    access = 0x30
    service.call(0, NULL, access, expect="NT_STATUS_OK")
    service.call(62, NULL, 2, access, expect="NT_STATUS_OK")
    service.call(64, NULL, access, 1, 1, 3, 0, expect="NT_STATUS_OK")
    server = service.call(57, NULL, access, expect="NT_STATUS_OK")[:20]
    service.call(6, server, 0, NO_LIMIT, expect="'BUILTIN'")
    service.call(6, server, 9, NO_LIMIT, expect=r"num_entries +: \S+ \(0\)")
    service.call(5, server, counted_string("holdfast"), expect="S-1-5-21-")
    service.call(5, server, counted_string("other"), expect="NO_SUCH_DOMAIN")
    service.call(7, server, access, sid(5, 32), expect="NT_STATUS_OK")
    service.call(7, server, access, sid(*UNKNOWN_SID), expect="NO_SUCH_DOMAIN")
    service.call(1, server, expect="NT_STATUS_OK")
    service.call(56, NULL, expect="NT_STATUS_OK")
    old_hash = ntlm.compute_nthash(cluster.password)
    for new, expect in ("", "PASSWORD_RESTRICTION"), (cluster.password, "NT_STATUS_OK"):
        buffer = stub(new.encode("utf-16le").rjust(512), 2 * len(new))
        proof = crypto.SamEncryptNTLMHash(old_hash, ntlm.compute_nthash(new))
        encrypted = stub(POINTER, ARC4.new(old_hash).encrypt(buffer), POINTER, proof)
        arguments = stub(NULL, counted_string(cluster.user), encrypted, 0, NULL, NULL)
        service.call(55, arguments, expect=expect)
        service.call(63, arguments, NULL, expect=expect)
    encrypted = stub(bytes(80), 528, POINTER, 5000, 0, 528, bytes(528))
    service.call(73, NULL, counted_string("none"), encrypted, expect="ACCESS_DENIED")


def workstation_service(cluster):
    service = Interface.on_pipe(cluster, "wkssvc", wkst.MSRPC_UUID_WKST)
    service.call(20, NULL, NULL, expect="NET_SETUP_(WORKGROUP|DOMAIN)_NAME")
    for level in 100, 101:
        service.call(0, NULL, level, expect="WERR_OK")
    for level in 102, 502, UNDEFINED_LEVEL:
        service.call(0, NULL, level, expect="WERR_INVALID_LEVEL")


def sid_array(sids):
    return stub(len(sids), POINTER, len(sids), *[POINTER] * len(sids), *(sid(*parts) for parts in sids))


def name_array(names):
    heads = (stub(struct.pack("<HH", 2 * len(name), 2 * len(name)), POINTER) for name in names)
    return stub(len(names), len(names), *heads, *map(characters, names))


def security_authority(cluster):
    service = Interface.on_pipe(cluster, "lsarpc", lsat.MSRPC_UUID_LSAT)
    attributes = stub(24, NULL, NULL, 0, NULL, NULL)
    service.call(6, NULL, attributes, 0x800, expect="NT_STATUS_OK")
    policy = service.call(44, NULL, attributes, 0x800, expect="NT_STATUS_OK")[:20]
    for opnum in 7, 46:
        for information_class, status in (3, "OK"), (5, "OK"), (6, "OK"), (12, "OK"), (2, "INVALID_PARAMETER"):
            service.call(opnum, policy, struct.pack("<H", information_class), expect=f"NT_STATUS_{status}")
    # An empty array of results, the lookup level, and the number of translated entries.
    rest = stub(0, NULL, 1, 0)
    options_and_revision = stub(0, 2)
    for sids, names, expect in (
        ([ADMINISTRATORS, (1, 0)], [cluster.user, "Everyone"], "NT_STATUS_OK"),
        ([UNKNOWN_SID, ADMINISTRATORS], ["nobody at all", cluster.user], "STATUS_SOME_UNMAPPED"),
        ([UNKNOWN_SID], ["nobody at all"], "NT_STATUS_NONE_MAPPED"),
        ([(5, 32)], ["builtin"], "SID_NAME_DOMAIN"),
        ([], [], "NT_STATUS_OK"),
    ):
        service.call(15, policy, sid_array(sids), rest, expect=expect)
        service.call(57, policy, sid_array(sids), rest, options_and_revision, expect=expect)
        service.call(14, policy, name_array(names), rest, expect=expect)
        for opnum in 58, 68:
            service.call(opnum, policy, name_array(names), rest, options_and_revision, expect=expect)
    service.call(13, policy, 0, NO_LIMIT, expect="NT_STATUS_NO_MORE_ENTRIES")
    service.call(45, NULL, NULL, NULL, expect=f"'{cluster.user}'")
    service.call(45, NULL, NULL, POINTER, NULL, expect="'HOLDFAST'")
    service.call(0, policy, expect="NT_STATUS_OK")


def main():
    tests = [
        endpoint_mapper,
        server_service,
        open_files,
        sessions,
        share_permissions,
        domain_role,
        account_manager,
        workstation_service,
        security_authority,
        witness,
    ]
    with DevCluster(extra=["--witness-port", str(WITNESS_PORT)]) as cluster:
        return run_each(tests, cluster, cluster) > 0


if __name__ == "__main__":
    sys.exit(main())
