"""Kerberos with smbclient, smbprotocol and an MIT KDC, which runs on a port of loopback: keys, tickets, refusals, and NTLM
switched off.

Needs the packages krb5-kdc, krb5-admin-server, krb5-user and faketime. Without them, nothing is tested. With root,
user-mode-linux and keyutils, the Linux kernel's client is tested, too.
"""
import argparse
import concurrent.futures
import contextlib
import json
import os
import pathlib
import shutil
import sys
import tempfile
import time

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TESTS / "clients"), str(TESTS / "linux_client")]

from devcluster import DevCluster, binary, free_port
from holdclient import Client
from kerberos import SERVER, MitKdc, Tickets, enter_own_host, missing, run, until
from linux_client import LinuxClient, lacks
from runner import check

WITNESS_PORT = free_port()


class Member:
    """A cluster that has keys of the realm, and its clients."""

    def __init__(self, cluster, kdc):
        self.cluster, self.kdc = cluster, kdc

    def domain(self, *arguments):
        return run(binary(), "domain", *arguments, "--node-dir", self.cluster.node_dir(1))

    def status(self):
        return json.loads(self.domain("status", "--json"))

    def smbclient(self, tickets, *options, before=()):
        """What Samba's client prints of the share."""
        return run(
            *before, "smbclient", f"//{SERVER}/{self.cluster.share}", "-I", self.cluster.address(1),
            "-p", self.cluster.port, "--use-kerberos=required", *options, "-c", "ls",
            env={"KRB5CCNAME": f"FILE:{tickets}"}, good=False, stdin="\n",
        )

    def connect(self, tickets, node=1, **how):
        client = Client(Tickets(tickets, **how), None, self.cluster.share, self.cluster.port)
        return client.connect(self.cluster.address(node), timeout=30)

    def refuses(self, tickets, **how):
        """True if the server refuses the token that the client sends."""
        try:
            self.connect(tickets, **how).drop()
            return False
        except Exception as error:
            if not hasattr(error, "status"):
                raise
            return True

    def log(self):
        """What all nodes have logged."""
        logs = self.cluster.dir.glob("cluster/node*/log")
        return "".join(log.read_text(errors="replace") for log in logs)


def keys(member):
    """Users of an MIT realm are the cluster's users with the same names. Tickets for an old key stay valid."""
    cluster, kdc = member.cluster, member.kdc
    member.domain("keytab", kdc.keytab(), "--map-names")
    keytabs = [cluster.node_dir(node) / "krb5.keytab" for node in range(1, cluster.count + 1)]
    until(lambda: all(file.exists() for file in keytabs), "a node has no keytab")
    check(all(file.stat().st_mode & 0o777 == 0o600 for file in keytabs), "others can read a keytab")
    first = kdc.ticket("test")
    for node in range(1, cluster.count + 1):
        until(lambda: not member.refuses(first), f"node {node} refuses a ticket")
        member.connect(first, node).open("f.txt").close()
    told = member.smbclient(
        first, "--client-protection=encrypt", "--option=client smb3 encryption algorithms=aes-256-gcm",
    )
    check("f.txt" in told, f"no encryption with a key of 256 bits:\n{told}")
    member.domain("keytab", kdc.keytab())
    until(lambda: len(member.status()["keys"]) == 2, "an old key is gone")
    check(not member.refuses(first), "a ticket for the old key is refused")
    check(not member.refuses(kdc.ticket("test")), "a ticket for the new key is refused")


def flipped(place):
    """Changes one bit of a token, at this part of its length."""

    def change(token):
        at = int(len(token) * place)
        return token[:at] + bytes([token[at] ^ 1]) + token[at + 1:] if token else token

    return change


def bad_tickets(member, other):
    """What is no valid ticket is refused, with its cause in the log."""
    kdc = member.kdc
    tickets = kdc.ticket("test", life="1h")
    # Gets the ticket for the server while the clock is right.
    member.connect(tickets).drop()
    cases = {
        "found in keytab but cannot decrypt ticket": lambda: member.refuses(tickets, altered=flipped(0.5)),
        "Decrypt integrity check failed": lambda: member.refuses(tickets, altered=flipped(0.95)),
        "the token is malformed": lambda: member.refuses(tickets, altered=lambda token: token[:-40]),
        "no enabled user with the name of stranger@": lambda: member.refuses(kdc.ticket("stranger")),
        "@OTHER.TEST not found in keytab": lambda: member.refuses(other.ticket("test"), realm=other.realm),
        "the clocks of client and server differ by more than 5 minutes":
            # The client is refused once, and then succeeds with the server's time.
            lambda: "f.txt" in member.smbclient(tickets, before=["faketime", "-f", "+600"]),
    }
    with concurrent.futures.ThreadPoolExecutor(len(cases)) as clients:
        refused = {cause: clients.submit(case) for cause, case in cases.items()}
    log = member.log()
    for cause, case in refused.items():
        check(case.result(), f"accepted: {cause}")
        check(cause in log, f"the log has no cause: {cause}")


def missing_key(member):
    """A logon waits for a new key that the nodes do not have yet, and fails if none comes."""
    keytab = member.kdc.keytab()
    tickets = member.kdc.ticket("test")
    with concurrent.futures.ThreadPoolExecutor(1) as clients:
        early = clients.submit(member.refuses, tickets)
        time.sleep(1)
        member.domain("keytab", keytab)
        check(not early.result(), "a logon does not wait for the new key")
    keytab = member.kdc.keytab()
    check(member.refuses(member.kdc.ticket("test")), "a ticket for an unknown key is accepted")
    check("keytab is likely out of date" in member.log(), "the log has no cause")
    member.domain("keytab", keytab)


def witness(member):
    """The witness service takes tickets, too. Its calls are signed or encrypted."""
    cluster, tickets = member.cluster, member.kdc.ticket("test")
    for protection in "sign", "seal", "sign,krb5", "seal,krb5":
        binding = f"{WITNESS_PORT},{protection},target_hostname={SERVER},target_principal=cifs/{SERVER}"
        told = run(
            "smbtorture", f"ncacn_ip_tcp:{cluster.address(1)}[{binding}]", "--use-kerberos=required", "-s", "/dev/null",
            f"--use-krb5-ccache=FILE:{tickets}", "rpc.witness.witness.GetInterfaceList", good=False,
        )
        check("success: " in told, f"the witness service refuses a ticket ({protection}):\n{told}")


KERNEL_JOB = """set -e
cp /run/share/tickets /tmp/krb5cc_0
chmod 600 /tmp/krb5cc_0
mount --bind /run/share/krb5.conf /etc/krb5.conf
mkdir /mnt/share
mount -t cifs //{server}/{share} /mnt/share -o ip={address},port={port},vers=3.1.1,sec=krb5i,cruid=0
echo kernel >/mnt/share/kernel.txt
cat /mnt/share/kernel.txt
"""


def kernel_mount(member):
    """The Linux kernel mounts the share with a ticket."""
    cluster, tickets = member.cluster, member.kdc.ticket("test")
    # The kernel's helper finds this ticket for the server beside the user's own.
    member.connect(tickets).drop()
    client = LinuxClient("bash", "/run/share/job")
    shutil.copy(tickets, client.dir / "tickets")
    shutil.copy(member.kdc.dir / "krb5.conf", client.dir)
    (client.dir / "job").write_text(
        KERNEL_JOB.format(server=SERVER, share=cluster.share, address=cluster.address(1), port=cluster.port)
    )
    with client:
        check(client.wait(60) == 0, "the kernel cannot mount")


def without_kdc(member):
    """Nobody needs the KDC who has a ticket. Users of the cluster can be refused NTLM."""
    cluster, kdc = member.cluster, member.kdc
    tickets = kdc.ticket("test")
    member.connect(tickets).drop()
    kdc.stop()
    check(not member.refuses(tickets), "without the KDC a ticket is refused")
    member.domain("set", "--ntlm", "nobody")
    plain = run("smbclient", f"//{cluster.address(1)}/{cluster.share}", "-p", cluster.port,
                "-U", f"{cluster.user}%{cluster.password}", "-c", "ls", good=False)
    check("NT_STATUS" in plain, f"NTLM is still accepted:\n{plain}")
    check(not member.refuses(tickets), "without NTLM a ticket is refused")
    member.domain("leave")
    keytabs = [cluster.node_dir(node) / "krb5.keytab" for node in range(1, cluster.count + 1)]
    until(lambda: not any(file.exists() for file in keytabs), "a node keeps the keytab")
    check(member.status()["realm"] is None, "the cluster is still in the domain")


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--short", action="store_true", help="without what waits long")
    short = arguments.parse_args().short
    absent = missing("kinit", "krb5kdc", "kadmin.local", "faketime")
    if absent:
        print(f"skipped: {absent} is not installed")
        return
    long = []
    if not short:
        long.append((missing_key, ()))
        without_kernel = lacks({"request-key": "keyutils"})
        if without_kernel:
            print(f"without the Linux kernel's client: {without_kernel}")
        else:
            enter_own_host()
            long.append((kernel_mount, ()))
    with contextlib.ExitStack() as stack:
        scratch = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-kdc-")))
        other = MitKdc(scratch / "other", "OTHER.TEST")
        stack.callback(other.stop)
        kdc = MitKdc(scratch / "own")
        stack.callback(kdc.stop)
        os.environ["KRB5_CONFIG"] = f"{kdc.env['KRB5_CONFIG']}:{other.env['KRB5_CONFIG']}"
        cluster = DevCluster(extra=["--witness-port", str(WITNESS_PORT)])
        member = Member(stack.enter_context(cluster), kdc)
        for test, arguments in (
            (keys, ()), (witness, ()), (bad_tickets, (other,)), *long, (without_kdc, ()),
        ):
            begun = time.monotonic()
            test(member, *arguments)
            print(f"  {test.__name__}: ok ({time.monotonic() - begun:.1f} s)", flush=True)


main()
