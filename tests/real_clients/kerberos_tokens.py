"""Kerberos tokens that are recorded and sent again, changed, or made by a client with a wrong clock. An MIT KDC runs
on a port of loopback.

Needs the packages krb5-kdc, krb5-admin-server and krb5-user. Without them, nothing is tested.
"""

import concurrent.futures
import contextlib
import os
import pathlib
import signal
import socket
import struct
import sys
import tempfile
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

import kerberos_wire as wire
from devcluster import DevCluster, binary, free_port
from kerberos import SERVER, MitKdc, missing, run, until
from kerberos_wire import LOGON_FAILURE, MORE_PROCESSING_REQUIRED, SUCCESS, RawContext, neg_token_init, neg_token_resp
from runner import check, run_each

WITNESS_PORT = free_port()
NODES = (1, 2, 3)


class Member:
    """A cluster that has a key of the realm, and the tickets of a user."""

    def __init__(self, cluster, kdc):
        self.cluster = cluster
        self.kdc = kdc
        self.keytab = kdc.keytab()
        self.hand_over(self.keytab, "--map-names")
        self.tickets = kdc.ticket("test", life="1h")
        self.wait_for_kerberos()

    def hand_over(self, keytab, *options):
        run(binary(), "domain", "keytab", keytab, *options, "--node-dir", self.cluster.node_dir(1))

    def wait_for_kerberos(self):
        def accepts(node):
            try:
                return self.present(neg_token_init(RawContext(self.tickets).step()), node) == SUCCESS
            except OSError:
                return False

        until(lambda: all(accepts(node) for node in NODES), "a node accepts no ticket", timeout=90)

    def connect(self, node=1):
        return wire.Connection(self.cluster.address(node), self.cluster.port)

    def present(self, token, node=1, previous=0):
        """The status of a logon with this token on a new connection."""
        return self.connect(node).session_setup(token, previous)[0]

    def log_on(self, node=1, join=None):
        """A connection with a new session, or bound to that of `join`, and the Kerberos token that it has sent."""
        connection = self.connect(node)
        if join:
            connection.session = join.session
            connection.tree = join.tree
            connection.use_key(join.session_key)
        context = RawContext(self.tickets)
        token = context.step()
        status, reply = connection.session_setup(neg_token_init(token), binding=join is not None)
        check(status == SUCCESS, f"a logon fails with {status:#x}")
        context.step(wire.response_fields(reply)[2])
        connection.use_key(context.session_key)
        return connection, token

    def log(self):
        return "".join((self.cluster.node_dir(node) / "log").read_text(errors="replace") for node in NODES)


def at_once(function, arguments):
    """The results for all arguments. The calls overlap, because each refusal is delayed."""
    with concurrent.futures.ThreadPoolExecutor(len(arguments)) as threads:
        return list(threads.map(function, arguments))


def complete_with_mics(connection, context, mechanism_list):
    """Continues a negotiation with a ticket. Both sides sign the list of mechanisms, the server first."""
    fields = wire.response_fields(connection.session_setup(neg_token_resp(context.step()))[1])
    check(3 in fields, "no mechListMIC comes with the AP-REP")
    context.step(fields[2])
    context.verify(mechanism_list, fields[3])
    status, _ = connection.session_setup(neg_token_resp(mic=context.sign(mechanism_list)))
    check(status == SUCCESS, f"the client's mechListMIC gets {status:#x}")


def recorded_binding_and_write(member):
    """The frames of a second channel, sent again without any key, do not put old data back."""
    first, _ = member.log_on()
    file_id = first.open(member.cluster.share, "balance.txt")
    second, token = member.log_on(join=first)
    second.write(file_id, b"old")
    binding, write = second.sent
    first.write(file_id, b"new")

    def replay(node):
        copy = member.connect(node)
        status = wire.status_of(copy.exchange(binding))
        with contextlib.suppress(ConnectionError):
            copy.exchange(write)
        return status

    statuses = at_once(replay, NODES)
    check(first.read(file_id) == b"new", "a recorded WRITE has put old data back")
    check(SUCCESS not in statuses, "a recorded binding is accepted")
    status = member.present(neg_token_init(token), node=2, previous=first.session)
    check(status == LOGON_FAILURE, "the token of a binding is accepted for a logon")
    check(first.read(file_id) == b"new", "the session has changed")


def recorded_write_during_a_binding(member):
    """The first frame of a binding with several rounds has no authenticator, and lets no request in."""
    first, _ = member.log_on()
    file_id = first.open(member.cluster.share, "unfinished.txt")
    first.write(file_id, b"old")
    write = first.sent[-1]
    first.write(file_id, b"new")
    second = member.connect()
    second.session = first.session
    second.use_key(first.session_key)
    status, _ = second.session_setup(neg_token_init(None), binding=True)
    check(status == MORE_PROCESSING_REQUIRED, f"{status:#x}")
    with contextlib.suppress(ConnectionError):
        second.exchange(write)
    check(first.read(file_id) == b"new", "a recorded WRITE has put old data back")


def recorded_logon(member):
    """A copied logon does not end the session that it names, however its unauthenticated bytes are changed."""
    client, token = member.log_on()
    file_id = client.open(member.cluster.share, "session.txt")
    client.write(file_id, b"mine")
    mutual_required = bytes.fromhex("a20703050020")
    variants = [
        neg_token_init(token),
        token,
        neg_token_init(token, mechanisms=(wire.KERBEROS_OID, wire.NEGOEX_OID)),
        neg_token_init(token.replace(SERVER.encode(), SERVER.upper().encode())),
        neg_token_init(token.replace(mutual_required, mutual_required[:-1] + b"\0")),
    ]
    check(len(set(variants)) == len(variants), "a change has not changed the token")
    cases = [(variant, node, client.session) for variant in variants for node in (1, 2)]
    replays = member.log().count("is a replay")
    statuses = at_once(lambda case: member.present(*case), cases)
    check(set(statuses) == {LOGON_FAILURE}, f"a copy is not refused: {[hex(status) for status in statuses]}")
    check(client.read(file_id) == b"mine", "the session has changed")
    until(lambda: member.log().count("is a replay") == replays + len(cases), "the log does not name each replay")


def one_token_on_all_nodes_at_once(member):
    token = neg_token_init(RawContext(member.tickets).step())
    statuses = at_once(lambda node: member.present(token, node), NODES)
    check(sorted(statuses) == [SUCCESS, LOGON_FAILURE, LOGON_FAILURE], f"{[hex(status) for status in statuses]}")


def recorded_witness_logon(member):
    token = neg_token_init(wire.issue_token(member.keytab, flags=wire.MUTUAL | wire.INTEGRITY | wire.DCE_STYLE))
    witness = uuid.UUID("ccd8c074-d0e5-4a40-92b4-d074faa6ba28").bytes_le + struct.pack("<HH", 1, 1)
    ndr = uuid.UUID("8a885d04-1ceb-11c9-9fe8-08002b104860").bytes_le + struct.pack("<I", 2)
    # One presentation context, then SPNEGO with packet integrity.
    body = struct.pack("<HHIIHH", 4280, 4280, 0, 1, 0, 1) + witness + ndr + struct.pack("<BBHI", 9, 5, 0, 0) + token
    bind = struct.pack("<BBBBIHHI", 5, 0, 11, 3, 0x10, 16 + len(body), len(token), 1) + body

    def is_acknowledged(node):
        with socket.create_connection((member.cluster.address(node), WITNESS_PORT), 60) as connection:
            connection.sendall(bind)
            return connection.makefile("rb").read(3)[2:] == b"\x0c"

    check(is_acknowledged(1), "the witness service refuses a new token")
    check(not any(at_once(is_acknowledged, (1, 2))), "the witness service accepts a recorded token")


def wrong_clock_at_reauthentication(member):
    """[MS-KILE] 3.4.5: the client gets an error token and tries again, or begins anew. Its session goes on."""
    client, _ = member.log_on()
    file_id = client.open(member.cluster.share, "clock.txt")
    client.write(file_id, b"kept")
    skew = [bytes.fromhex("a603020125"), bytes.fromhex("ac0904073005a103020102")]
    expired = [bytes.fromhex("a603020120")]

    def expect_error(fields, **fault):
        status, reply = client.session_setup(neg_token_init(wire.issue_token(member.keytab, wire.MUTUAL, **fault)))
        check(status == MORE_PROCESSING_REQUIRED, f"{fault}: {status:#x}")
        check(all(field in wire.response_fields(reply)[2] for field in fields), f"{fault}: {reply.hex()}")
        check(client.read(file_id) == b"kept", "the session has changed")

    expect_error(skew, clock_offset=900)
    complete_with_mics(client, RawContext(member.tickets), wire.mechanism_list(wire.KERBEROS_OID))
    expect_error(expired, lifetime=-900)
    status, _ = client.session_setup(neg_token_init(RawContext(member.tickets).step()))
    check(status == SUCCESS, f"a new authentication fails with {status:#x}")
    check(client.read(file_id) == b"kept", "the session has changed")


def without_spnego(member):
    connection = member.connect()
    context = RawContext(member.tickets)
    status, reply = connection.session_setup(context.step())
    check(status == SUCCESS, f"{status:#x}")
    context.step(reply)
    connection.use_key(context.session_key)
    connection.open(member.cluster.share, "raw.txt")


def kerberos_as_second_choice(member):
    """RFC 4178 5: the server's mechListMIC comes with its last Kerberos token."""
    mechanisms = (wire.NEGOEX_OID, wire.KERBEROS_OID)
    signed = wire.mechanism_list(*mechanisms)
    connection = member.connect()
    context = RawContext(member.tickets)
    connection.session_setup(neg_token_init(b"of another mechanism", mechanisms))
    complete_with_mics(connection, context, signed)
    connection.use_key(context.session_key)
    connection.open(member.cluster.share, "second.txt")


def mech_list_mic_in_the_first_token(member):
    for signed, expected in ((wire.KERBEROS_OID, SUCCESS), (wire.NEGOEX_OID, LOGON_FAILURE)):
        context = RawContext(member.tickets, flags=wire.INTEGRITY)
        token = context.step()
        status = member.present(neg_token_init(token, mic=context.sign(wire.mechanism_list(signed))))
        check(status == expected, f"{status:#x} instead of {expected:#x}")


def unknown_authorization_data(member):
    """RFC 4120 5.2.6: only what is inside AD-IF-RELEVANT may be ignored."""
    mandatory = wire.authorization_data(0x7654)
    optional = wire.authorization_data(1, mandatory)
    cases = [{place: data} for data in (optional, mandatory) for place in ("in_ticket", "in_authenticator")]
    statuses = at_once(lambda case: member.present(neg_token_init(wire.issue_token(member.keytab, **case))), cases)
    check(statuses == [SUCCESS, SUCCESS, LOGON_FAILURE, LOGON_FAILURE], f"{[hex(status) for status in statuses]}")
    until(lambda: "authorization data of the unknown type 30292" in member.log(), "the log has no cause")


def new_key_under_another_spelling(member):
    """A logon waits for a new key also if the keytab does not spell the server's name as the ticket does."""
    keytab = member.kdc.keytab()
    token = wire.issue_token(keytab).replace(SERVER.encode(), SERVER.upper().encode())
    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        early = threads.submit(member.present, neg_token_init(token))
        time.sleep(1)
        member.hand_over(keytab)
        check(early.result() == SUCCESS, "a logon does not wait for the new key")


def recorded_logon_after_the_leader_has_restarted(member):
    cluster = member.cluster
    leader = cluster.leader()
    _, token = member.log_on(leader)
    killed = cluster.pid(leader)
    os.kill(killed, signal.SIGKILL)
    until(lambda: not pathlib.Path(f"/proc/{killed}").exists(), "the leader does not end")
    cluster.wait_all()
    member.wait_for_kerberos()
    statuses = at_once(lambda node: member.present(neg_token_init(token), node), NODES)
    check(set(statuses) == {LOGON_FAILURE}, f"a copy is not refused: {[hex(status) for status in statuses]}")


TESTS = (
    recorded_binding_and_write,
    recorded_write_during_a_binding,
    recorded_logon,
    one_token_on_all_nodes_at_once,
    recorded_witness_logon,
    wrong_clock_at_reauthentication,
    without_spnego,
    kerberos_as_second_choice,
    mech_list_mic_in_the_first_token,
    unknown_authorization_data,
    new_key_under_another_spelling,
    recorded_logon_after_the_leader_has_restarted,
)


def main():
    if absent := missing("kinit", "krb5kdc", "kadmin.local"):
        print(f"skipped: {absent} is not installed")
        return 0
    with tempfile.TemporaryDirectory(prefix="holdfast-kdc-") as scratch:
        kdc = MitKdc(pathlib.Path(scratch) / "realm")
        try:
            os.environ["KRB5_CONFIG"] = kdc.env["KRB5_CONFIG"]
            with DevCluster(extra=["--witness-port", str(WITNESS_PORT)]) as cluster:
                # The client chooses which of its requests it signs, and which it encrypts.
                cluster.set_encryption("marked-shares")
                failed = run_each(TESTS, cluster, Member(cluster, kdc))
        finally:
            kdc.stop()
    print(f"{len(TESTS) - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
