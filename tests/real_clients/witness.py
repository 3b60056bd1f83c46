"""The witness service with impacket, rpcclient and smbtorture: clients that have registered are told at once that
their node was killed or drained, or that they are to use another one. Strangers are refused."""
import argparse
import contextlib
import os
import pathlib
import re
import signal
import socket
import struct
import subprocess
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "failover"))

from administration import wait_until
from devcluster import DevCluster, binary, free_port
from emulated_device import await_owner
from impacket.dcerpc.v5 import epm, rpcrt, transport
from impacket.dcerpc.v5.dtypes import LPWSTR, ULONG
from impacket.dcerpc.v5.ndr import NDRCALL, NDRSTRUCT
from impacket.uuid import uuidtup_to_bin
from runner import check, new_client
from smbtools import run

WITNESS = uuidtup_to_bin(("ccd8c074-d0e5-4a40-92b4-d074faa6ba28", "1.1"))
VERSION_1, VERSION_2 = 0x00010001, 0x00020000
RESOURCE_CHANGE, CLIENT_MOVE, SHARE_MOVE = 1, 2, 3
ERROR_INVALID_STATE = 0x139F
AVAILABLE, UNAVAILABLE = 1, 0xFF
IS_WITNESS = 4
# WITNESS_INTERFACE_INFO: group, version, state, IPv4 and IPv6 address, flags.
INTERFACE = struct.Struct("<520sLHxx4s16sL")
# The other tests of the suite control a Windows cluster through an interface of its own.
TORTURE = ["GetInterfaceList", "Register", "UnRegister", "RegisterEx"]
# Seconds from the end of a node until its clients are told.
TOLD_WITHIN = 1.0


class Handle(NDRSTRUCT):
    structure = (("Attributes", ULONG), ("Uuid", "16s=b''"))


class Register(NDRCALL):
    opnum = 1
    structure = (("Version", ULONG), ("NetName", LPWSTR), ("IpAddress", LPWSTR), ("ClientName", LPWSTR))


class RegisterResponse(NDRCALL):
    structure = (("Handle", Handle), ("ErrorCode", ULONG))


class RegisterEx(NDRCALL):
    opnum = 4
    structure = (
        ("Version", ULONG), ("NetName", LPWSTR), ("ShareName", LPWSTR), ("IpAddress", LPWSTR), ("ClientName", LPWSTR),
        ("Flags", ULONG), ("KeepAliveTimeout", ULONG),
    )


class RegisterExResponse(RegisterResponse):
    pass


class Client:
    """A client that registers with a node."""

    def __init__(self, cluster, port, node, *, password=None, level=rpcrt.RPC_C_AUTHN_LEVEL_PKT_INTEGRITY):
        binding = f"ncacn_ip_tcp:{cluster.address(node)}[{port}]"
        self.transport = transport.DCERPCTransportFactory(binding)
        self.transport.set_credentials(cluster.user, password or cluster.password)
        self.rpc = self.transport.get_dce_rpc()
        self.rpc.set_auth_level(level)
        self.rpc.connect()
        self.rpc.bind(WITNESS)

    def interfaces(self):
        """Address to node, state and flags."""
        self.rpc.call(0, b"")
        answer = self.rpc.recv()
        found = {}
        # The array comes after two pointers and two counts.
        for name, version, state, address, _, flags in INTERFACE.iter_unpack(answer[16:-4]):
            check(version == VERSION_2, f"version {version:#x}")
            found[socket.inet_ntoa(address)] = (name.decode("utf-16le").split("\0")[0], state, flags)
        return found

    def register(self, address):
        call = Register()
        call["Version"], call["NetName"] = VERSION_1, "files\0"
        call["IpAddress"], call["ClientName"] = address + "\0", "tester\0"
        self.handle = self.rpc.request(call)["Handle"].getData()
        return self

    def register_for_share(self, share, address):
        """Returns the status."""
        call = RegisterEx()
        call["Version"], call["NetName"], call["ShareName"] = VERSION_2, "files\0", share + "\0"
        call["IpAddress"], call["ClientName"] = address + "\0", "tester\0"
        call["KeepAliveTimeout"] = 20
        response = self.rpc.request(call, checkError=False)
        self.handle = response["Handle"].getData()
        return response["ErrorCode"]

    def notification(self):
        """Waits for the next one: its kind, and its messages."""
        self.rpc.call(3, self.handle)
        answer = self.last_response = self.rpc.recv()
        status = struct.unpack("<L", answer[-4:])[0]
        if status:
            raise AssertionError(f"status {status}")
        kind, length = struct.unpack("<LL", answer[4:12])
        return kind, answer[24:24 + length]


class Waiting(threading.Thread):
    """Waits for one notification of a client."""

    def __init__(self, client):
        super().__init__(daemon=True)
        self.client, self.told, self.at = client, None, None
        self.start()

    def run(self):
        self.told = self.client.notification()
        self.at = time.monotonic()

    def result(self, timeout=5):
        self.join(timeout)
        check(self.told, f"nothing was told within {timeout} s")
        return self.told


def changed(messages):
    """State and name in a RESOURCE_CHANGE."""
    length, state = struct.unpack("<LL", messages[:8])
    return state, messages[8:length].decode("utf-16le").rstrip("\0")


def moved(messages):
    """The addresses in an IPADDR_INFO_LIST."""
    _, _, count = struct.unpack("<LLL", messages[:12])
    return [socket.inet_ntoa(messages[12 + 24 * at + 4:12 + 24 * at + 8]) for at in range(count)]


def holdfast(cluster, *words, node=1, good=True):
    call = [str(binary()), *words, "--node-dir", str(cluster.node_dir(node))]
    done = subprocess.run(call, check=False, capture_output=True, text=True, timeout=30)
    check(done.returncode == 0 or not good, f"{words}: {done.stdout}{done.stderr}")
    return done.stdout + done.stderr


def strangers_are_refused(cluster, port):
    rpc = transport.DCERPCTransportFactory(f"ncacn_ip_tcp:127.0.0.1[{port}]").get_dce_rpc()
    rpc.connect()
    found = epm.hept_map("127.0.0.1", WITNESS, protocol="ncacn_ip_tcp", dce=rpc)
    check(found == f"ncacn_ip_tcp:127.0.0.1[{port}]", f"the endpoint mapper says {found}")
    rpc = transport.DCERPCTransportFactory(f"ncacn_ip_tcp:127.0.0.1[{port}]").get_dce_rpc()
    rpc.connect()
    rpc.bind(WITNESS)
    for refused in (
        lambda: (rpc.call(0, b""), rpc.recv()),
        lambda: Client(cluster, port, 1, password="wrong").interfaces(),
        lambda: Client(cluster, port, 1, level=rpcrt.RPC_C_AUTHN_LEVEL_CONNECT).interfaces(),
    ):
        with contextlib.suppress(Exception):
            refused()
            raise SystemExit("a stranger was let in")


def addresses_are_listed(cluster, port):
    def witness_count():
        return sum(bool(flags & IS_WITNESS) for _, _, flags in Client(cluster, port, 2).interfaces().values())

    # If the first exchange of reports after the start fails, the next one follows 2 s later.
    wait_until("node 2 knows the other witnesses", lambda: witness_count() >= cluster.count - 1, seconds=10)
    for level in rpcrt.RPC_C_AUTHN_LEVEL_PKT_INTEGRITY, rpcrt.RPC_C_AUTHN_LEVEL_PKT_PRIVACY:
        found = Client(cluster, port, 2, level=level).interfaces()
        expected = {
            cluster.address(node): (f"node{node}", AVAILABLE, 1 if node == 2 else 1 | IS_WITNESS)
            for node in range(1, cluster.count + 1)
        }
        check(found == expected, f"{found}, not {expected}")


def a_killed_node_is_told(cluster, port):
    # Without its leader, the cluster would first need another one.
    leader = cluster.leader()
    lost = leader % cluster.count + 1
    waiting = Waiting(Client(cluster, port, leader).register(cluster.address(lost)))
    time.sleep(0.2)
    killed = time.monotonic()
    os.kill(cluster.pid(lost), signal.SIGKILL)
    kind, messages = waiting.result()
    told = changed(messages)
    check((kind, told) == (RESOURCE_CHANGE, (UNAVAILABLE, cluster.address(lost))), f"{kind}: {told}")
    seconds = waiting.at - killed
    check(seconds < TOLD_WITHIN, f"the client was told after {seconds:.2f} s")
    print(f"    told {seconds * 1000:.0f} ms after the kill", flush=True)
    cluster.wait_all()


def a_client_is_moved(cluster, port):
    user = new_client(cluster, 1)
    listed = holdfast(cluster, "session", "list")
    session = re.match(r"\d+", listed).group()
    refused = holdfast(cluster, "session", "move", session, "--to", "3", good=False)
    check("has not registered" in refused, refused)
    waiting = Waiting(Client(cluster, port, 2).register(cluster.address(1)))
    time.sleep(0.2)
    listed = holdfast(cluster, "session", "list")
    check("witness 2" in listed, listed)
    holdfast(cluster, "session", "move", session, "--to", "3")
    kind, messages = waiting.result()
    check((kind, moved(messages)) == (CLIENT_MOVE, [cluster.address(3)]), f"{kind}: {moved(messages)}")
    user.drop()


def clients_of_a_drained_node_are_moved(cluster, port):
    waiting = Waiting(Client(cluster, port, 2).register(cluster.address(3)))
    time.sleep(0.2)
    begun = time.monotonic()
    holdfast(cluster, "node", "drain", "3")
    kind, messages = waiting.result()
    check(kind == CLIENT_MOVE and moved(messages) in (["127.0.0.1"], ["127.0.0.2"]), f"{kind}: {messages}")
    print(f"    told {(waiting.at - begun) * 1000:.0f} ms after the request", flush=True)
    holdfast(cluster, "node", "resume", "3")
    cluster.wait_all()


def samba_agrees(cluster, port):
    """smbtorture's tests, and rpcclient, which encrypts."""
    logon = ["-U", f"{cluster.user}%{cluster.password}"]
    torture = subprocess.run(
        ["smbtorture", f"ncacn_ip_tcp:127.0.0.1[{port}]", *logon, "-s", "/dev/null", "-p", str(cluster.port),
         "--option=torture:net_name=files",
         *(f"rpc.witness.witness.{test}" for test in TORTURE)],
        check=False, capture_output=True, text=True, timeout=60, cwd=cluster.dir,
    )
    verdicts = {name: kind for kind, name in re.findall(r"^(success|failure|error|skip): (\S+)", torture.stdout, re.MULTILINE)}
    wrong = {name: kind for name, kind in verdicts.items() if kind in ("failure", "error")}
    # RegisterEx takes any share for a scale-out share, and expects that an unknown one is refused.
    # [MS-SWN] 3.1.4.5 has a server without scale-out shares ignore the name.
    if "assuming SOFS share" in torture.stdout + torture.stderr:
        expected = "was WERR_OK, expected WERR_INVALID_STATE: RegisterEx failed"
        check(wrong.pop("witness.RegisterEx", None) and expected in torture.stdout, torture.stdout)
    check(len(verdicts) == len(TORTURE) and not wrong, torture.stdout + torture.stderr)
    if cluster.extra[-1] != "--endpoint-mapper":
        return
    # This one asks port 135 for the port of the service.
    told = subprocess.run(
        ["rpcclient", "ncacn_ip_tcp:127.0.0.1[seal]", *logon, "-s", "/dev/null", "-c", "GetInterfaceList"],
        check=False, capture_output=True, text=True, timeout=20,
    )
    check("127.0.0.2" in told.stdout and told.returncode == 0, told.stdout + told.stderr)


def a_scale_out_share_moves_from_a_drained_node(cluster, port):
    holdfast(cluster, "share", "add", "vms", "--path=", "--scale-out", node=2)
    client = Client(cluster, port, 2)
    for share, address, expected in (
        ("unknown", cluster.address(3), ERROR_INVALID_STATE),
        ("vms", "127.0.0.99", ERROR_INVALID_STATE),
        (cluster.share, "127.0.0.99", 0),
        ("VMS", cluster.address(3), 0),
    ):
        status = client.register_for_share(share, address)
        check(status == expected, f"{share} at {address}: {status:#x}")
    holdfast(cluster, "node", "drain", "3")
    kind, messages = client.notification()
    destination = moved(messages)
    check(kind == SHARE_MOVE and destination in (["127.0.0.1"], ["127.0.0.2"]), f"{kind}: {messages}")
    response = cluster.dir / "share-move"
    response.write_bytes(client.last_response)
    kind, messages = client.notification()
    check((kind, moved(messages)) == (CLIENT_MOVE, destination), f"{kind}: {messages}")
    dump = run("ndrdump", "--validate", "witness", "witness_AsyncNotify", "out", response)
    check("WITNESS_NOTIFY_SHARE_MOVE" in dump and "WARNING" not in dump, dump)


def move_volume(cluster, owner):
    """Returns the new owner's address."""
    successor = owner % cluster.count + 1
    holdfast(cluster, "volume", "move", "1", "--to", str(successor))
    return cluster.address(successor)


def a_client_follows_a_moving_volume(cluster, port):
    owner = await_owner(cluster)
    witness = (owner + 1) % cluster.count + 1
    waiting = Waiting(Client(cluster, port, witness).register(cluster.address(owner)))
    begun = time.monotonic()
    destination = move_volume(cluster, owner)
    kind, messages = waiting.result()
    check(kind == CLIENT_MOVE and moved(messages) == [destination], f"{kind}: {messages}")
    print(f"    told {(waiting.at - begun) * 1000:.0f} ms after the request", flush=True)


def rpcclient_follows_a_moving_volume(cluster, _port):
    """It registers with the standby that then takes the volume, as with two servers."""
    if "--endpoint-mapper" not in cluster.extra:
        print("    left out: rpcclient needs port 135")
        return
    owner = await_owner(cluster)
    command = [
        "timeout", "30", "stdbuf", "-oL", "rpcclient", f"ncacn_ip_tcp:{cluster.address(owner % cluster.count + 1)}[seal]",
        "-U", f"{cluster.user}%{cluster.password}", "-s", "/dev/null",
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as rpcclient:
        print(f"Register --net=files --ip={cluster.address(owner)}", file=rpcclient.stdin, flush=True)
        handle = next(line for line in rpcclient.stdout if re.search(r"0:[\da-f-]{36}", line)).split()[-1]
        print(f"AsyncNotify {handle}", file=rpcclient.stdin, flush=True)
        destination = move_volume(cluster, owner)
        told, _ = rpcclient.communicate()
    check("Client move" in told and destination in told, told)


def is_free(port):
    """True if this process may listen on a port, and nobody else does."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("0.0.0.0", port))
        except OSError:
            return False
        return True


def run_tests(tests, extra, port):
    with DevCluster(extra=extra) as cluster:
        for test in tests:
            begun = time.monotonic()
            test(cluster, port)
            print(f"  {test.__name__}: ok ({time.monotonic() - begun:.2f} s)", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--loaded", action="store_true", help="the machine is busy: how long it took does not count")
    if parser.parse_args().loaded:
        global TOLD_WITHIN
        TOLD_WITHIN = 5.0
    port = free_port()
    tests = [
        strangers_are_refused, addresses_are_listed, a_client_is_moved, clients_of_a_drained_node_are_moved,
        a_killed_node_is_told, samba_agrees, a_scale_out_share_moves_from_a_drained_node,
    ]
    extra = ["--witness-port", str(port)]
    if is_free(135):
        extra.append("--endpoint-mapper")
    run_tests(tests, extra, port)
    run_tests([a_client_follows_a_moving_volume, rpcclient_follows_a_moving_volume], [*extra, "--moving-volume"], port)


main()
