"""An Active Directory domain by Samba, whose users and machines use a cluster: takeover, new keys under load, groups, names.

Needs root, and the packages samba, samba-ad-provision, samba-dsdb-modules, winbind, adcli, krb5-user and smbclient. Without
them, nothing is tested.
"""
import argparse
import contextlib
import itertools
import json
import os
import pathlib
import re
import select
import shutil
import signal
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
import unittest.mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import DevCluster, binary
from holdclient import Client, refused
from kerberos import (
    REALM,
    SERVER,
    SambaController,
    Tickets,
    enter_own_host,
    missing,
    own_samba_folders,
    replace_file,
    run,
    until,
)
from runner import check, run_each

PASSWORD = "Passw0rd.2"
STATUS_ACCESS_DENIED = 0xC0000022
DAY = 24 * 60 * 60


class Member:
    """A cluster that is a member of the domain, with clients that have tickets."""

    def __init__(self, cluster, controller, node=2):
        self.cluster, self.controller, self.node = cluster, controller, node

    def holdfast(self, *words, good=True, stdin=None):
        return run(binary(), *words, "--node-dir", self.cluster.node_dir(self.node), good=good, stdin=stdin)

    def join(self, *options):
        file = self.cluster.node_dir(1) / "krb5.keytab"
        before = file.read_bytes() if file.exists() else None
        self.holdfast(
            "domain", "join", REALM.lower(), "--user", "Administrator", *options, stdin=SambaController.ADMINISTRATOR + "\n",
        )
        until(lambda: self.every_node_has_the_keys() and file.read_bytes() != before, "a node does not get the keys")

    def try_to_join(self):
        return self.holdfast("domain", "join", REALM.lower(), good=False, stdin=SambaController.ADMINISTRATOR + "\n")

    def health(self):
        return self.holdfast("status", "--check", good=False)

    def every_node_has_the_keys(self):
        nodes = [self.cluster.node_dir(node) / "krb5.keytab" for node in range(1, self.cluster.count + 1)]
        return all(file.exists() for file in nodes) and len({file.read_bytes() for file in nodes}) == 1

    def status(self):
        return json.loads(self.holdfast("domain", "status", "--json"))

    def client(self, tickets, node=1, timeout=5):
        client = Client(Tickets(tickets), None, self.cluster.share, self.cluster.port)
        return client.connect(self.cluster.address(node), timeout=timeout)


def with_tickets(tickets, program, *words, good=False):
    """Runs a program of Samba's with a user's tickets."""
    return run(program, "--use-kerberos=required", *words, good=good, env={"KRB5CCNAME": f"FILE:{tickets}"}, stdin="\n")


def listing(tickets, server=SERVER):
    """What Samba's client prints of the share."""
    return with_tickets(tickets, "smbclient", f"//{server}/{DevCluster.share}", "-c", "ls")


def takeover(member):
    """A persistent handle of a domain user survives its node, for this user alone."""
    cluster, controller = member.cluster, member.controller
    alice = controller.ticket("alice", PASSWORD)
    client = member.client(alice)
    handle = client.open("kept.txt")
    check(handle.is_persistent(), "no persistent handle")
    handle.write(0, b"before")
    os.kill(cluster.pid(1), signal.SIGKILL)
    for other, password in ((Tickets(controller.ticket("bob", PASSWORD)), None), ("alice", "local-pass")):
        stranger = Client(other, password, cluster.share, cluster.port, guid=client.guid)
        stranger.connect(cluster.address(2), timeout=30)
        refused(lambda: handle.reconnect(stranger), STATUS_ACCESS_DENIED)  # noqa: B023 - called at once
        stranger.drop()
    client.connect(cluster.address(2))
    handle.reconnect(client)
    check(handle.read(0, 6) == b"before", "what was written is lost")
    handle.write(6, b" after")
    handle.close()
    cluster.wait_all()


class Load:
    """Clients that log on again and again, each by its own way of getting tickets, and count what fails."""

    def __init__(self, member, nodes=(1, 2, 3)):
        self.member, self.failures, self.logons, self.ended = member, [], 0, False
        first = self._tickets()
        member.client(first).drop()
        ways = [lambda: first] * 2 + [self._tickets] * 2
        self.threads = [threading.Thread(target=self._log_on, args=pair) for pair in zip(ways, itertools.cycle(nodes))]
        self.threads.append(threading.Thread(target=self._write, args=(first, nodes[0])))

    def _tickets(self):
        return self.member.controller.ticket("alice", PASSWORD)

    def _log_on(self, tickets, node):
        while not self.ended:
            begun = time.monotonic()
            try:
                client = self.member.client(tickets(), node, timeout=60)
                client.open("logon.txt", persistent=False, lease=None).close()
                client.drop()
                self.logons += 1
            except Exception as error:  # noqa: BLE001 - any error is a client's
                self.failures.append(f"node {node}, after {time.monotonic() - begun:.1f} s: {error}")

    def _write(self, tickets, node):
        try:
            handle = self.member.client(tickets, node, timeout=60).open("load.txt")
            while not self.ended:
                handle.write(0, b"x" * 4096)
            handle.close()
        except Exception as error:  # noqa: BLE001 - any error is a client's
            self.failures.append(f"the session that stays: {error}")

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ended = True
        for thread in self.threads:
            thread.join()


def new_keys(member):
    """The password of the cluster's account changes while clients log on with old and with new tickets."""
    versions = [key["version"] for key in member.status()["keys"]]
    with Load(member) as load:
        for _ in range(3):
            time.sleep(1)
            member.join()
        time.sleep(1)
    check(not load.failures, "\n".join(load.failures))
    new = [key["version"] for key in member.status()["keys"]]
    check(len(new) == len(versions) + 3 and new[-1] == versions[-1], f"keys {versions} became {new}")
    print(f"  {load.logons} logons")


class ControllerRelay(contextlib.ExitStack):
    """Stands between the nodes and the controller. `on_password_reply` runs in place of the next reply to a password change."""

    ADDRESS, KERBEROS, LDAP, KPASSWD = "127.0.0.99", 88, 389, 464

    def __init__(self):
        super().__init__()
        self.on_password_reply, self.password_replies, self.closed_ports = None, 0, set()
        for port in (self.KERBEROS, self.LDAP, self.KPASSWD):
            server = self.enter_context(socketserver.ThreadingTCPServer((self.ADDRESS, port), self._forward))
            server.daemon_threads = True
            threading.Thread(target=server.serve_forever, args=(0.1,)).start()
            self.callback(server.shutdown)
        hosts = pathlib.Path("/etc/hosts")
        self.callback(os.truncate, hosts, hosts.stat().st_size)
        with hosts.open("a") as file:
            file.write(f"{self.ADDRESS} {REALM.lower()}\n")

    def _forward(self, node, _address, server):
        port = server.server_address[1]
        with contextlib.suppress(ConnectionError), socket.create_connection((SambaController.ADDRESS, port)) as controller:
            while True:
                source = select.select([node, controller], [], [])[0][0]
                data = source.recv(65536)
                if not data or port in self.closed_ports:
                    return
                if source is controller and port == self.KPASSWD:
                    self.password_replies += 1
                    action, self.on_password_reply = self.on_password_reply, None
                    if action:
                        action()
                        return
                (node if source is controller else controller).sendall(data)


def machine_password(member):
    """The cluster changes its password while clients log on. Then a reply is lost, and the node that waits for it is killed."""
    cluster, controller = member.cluster, member.controller
    before = member.status()
    check(before["password_days"] == 30, f"a new member has no schedule: {before}")
    with ControllerRelay() as relay, Load(member, nodes=(2, 3)) as load:
        member.holdfast("domain", "change-password")

        def interrupt():
            relay.closed_ports = {relay.KERBEROS}
            os.kill(cluster.pid(1), signal.SIGKILL)

        relay.on_password_reply = interrupt
        told = member.holdfast("domain", "change-password", good=False)
        check("keep trying" in told, f"the failure is not reported:\n{told}")
        # Only the controller knows that the password has changed.
        cluster.wait_all()
        for node in (1, 2, 3):
            member.client(controller.ticket("alice", PASSWORD), node, timeout=60).drop()
        check("cannot be changed" in member.health(), "`status --check` does not report the unfinished change")
        relay.closed_ports = set()
        until(lambda: not member.status()["password_changing"], "no node finishes the change", 120)
    check(not load.failures, "\n".join(load.failures))
    after = member.status()
    current = [key["version"] for key in after["keys"] if key["expires_in_seconds"] is None]
    expected = [before["keys"][0]["version"] + relay.password_replies]
    check(current == expected and not after["troubles"], f"{before} became {after}")
    print(f"  {load.logons} logons, {relay.password_replies} changes")


def with_age(keytab, seconds):
    """The keytab with this age of all keys."""
    keytab, start = bytearray(keytab), 2
    while start < len(keytab):
        at = start + 6
        # The realm, and the components of the name.
        for _ in range(1 + int.from_bytes(keytab[at - 2:at], "big")):
            at += 2 + int.from_bytes(keytab[at:at + 2], "big")
        keytab[at + 4:at + 8] = int(time.time() - seconds).to_bytes(4, "big")
        start += 4 + int.from_bytes(keytab[start:start + 4], "big")
    return keytab


def password_schedule(member):
    """An old password from another program changes only once a schedule is set. An earlier export does not bring it back."""
    keytab, export = member.controller.dir / "old.keytab", member.controller.dir / "export.toml"
    until(member.every_node_has_the_keys, "a node does not get the keys")
    keytab.write_bytes(with_age((member.cluster.node_dir(1) / "krb5.keytab").read_bytes(), 40 * DAY))
    member.holdfast("domain", "keytab", keytab)
    told = member.holdfast("domain", "change-password", good=False)
    status = member.status()
    check("--take-over-account" in told and not status["password_changing"], f"{told}\n{status}")
    member.holdfast("cluster", "export", export)
    member.holdfast("domain", "set", "--password-days", "30")
    until(lambda: not member.status()["password_changing"], "the password does not change", 60)
    member.holdfast("apply", "--yes", export)
    newest = member.status()["keys"][0]
    check(newest["version"] > status["keys"][0]["version"], f"the newest key is {newest}")
    member.client(member.controller.ticket("alice", PASSWORD)).drop()


def account_created_again(member):
    """The account is deleted and joined again, so that its key version starts anew. Then the old keys are dropped."""
    controller = member.controller
    old_tickets = controller.ticket("alice", PASSWORD)
    member.client(old_tickets).drop()
    controller.change("domain.delete(domain.search(expression='(sAMAccountName=HOLDFAST$)')[0].dn)\n")
    until(lambda: "no account HOLDFAST$" in member.health(), "a deleted account is not reported", 30)
    member.join()
    for tickets in (old_tickets, controller.ticket("alice", PASSWORD)):
        member.client(tickets).drop()
    expiries = [key["expires_in_seconds"] for key in member.status()["keys"]]
    check(expiries[0] is None and all(6 * DAY < left <= 7 * DAY for left in expiries[1:]), f"keys expire in {expiries}")
    member.join("--drop-old-keys")
    file = member.cluster.node_dir(1) / "krb5.keytab"
    until(lambda: len(set(re.findall(r"^ *(\d+) ", run("klist", "-k", file), re.MULTILINE))) == 1, "old keys stay")
    member.client(controller.ticket("alice", PASSWORD)).drop()


def second_cluster(member):
    """Another cluster of the same name takes the account only on request, and the first one reports that."""
    with DevCluster(nodes=1) as cluster:
        second = Member(cluster, member.controller, node=1)
        told = second.try_to_join()
        check("--take-over-account" in told and not second.status()["realm"], f"the account was taken:\n{told}")
        check(not member.status()["troubles"], f"a refused join has changed the account: {member.status()}")
        second.join("--take-over-account")
    until(lambda: "outdated" in member.health(), "`status --check` does not report outdated keys", 30)
    told = run(binary(), "doctor", "--config", member.cluster.node_dir(member.node) / "node.toml", good=False, timeout=180)
    check("outdated" in told, f"`doctor` does not report outdated keys:\n{told}")
    told = member.try_to_join()
    check("--take-over-account" in told and "is a member" not in told, f"the account was taken back:\n{told}")
    member.join("--take-over-account")
    check(not member.status()["troubles"], f"problems remain: {member.status()}")


def add_computer(controller, name):
    controller.change(
        f"once(domain.newcomputer, {name!r})\n"
        f"domain.setpassword('(sAMAccountName={name}$)', {PASSWORD!r})\n"
    )


def floating_address(member):
    """Kerberos to the DNS name of a floating address, which moves to another node; also for the account of a machine."""
    cluster, controller = member.cluster, member.controller
    name, address = f"files.{REALM.lower()}", SambaController.FREE_ADDRESS
    for node in range(1, cluster.count + 1):
        with (cluster.node_dir(node) / "node.toml").open("a") as settings:
            settings.write('\n[addresses]\ninterface = "server0"\n')
        os.kill(cluster.pid(node), signal.SIGTERM)
        time.sleep(1)
        cluster.wait_all()
    member.join("--name", name)
    until(lambda: address in member.holdfast("address", "add", address, good=False), "no floating address", 30)
    add_computer(controller, "client1")
    tickets = [controller.ticket("alice", PASSWORD), controller.ticket("client1$", PASSWORD)]
    for holder in (1, 2):
        member.holdfast("address", "move", address, str(holder))
        for file in tickets:
            until(lambda: "blocks" in listing(file, name), f"node {holder} refuses a ticket")  # noqa: B023 - called at once


def groups(member):
    """Nested and domain-local groups limit a share by name, before any member has logged on."""
    controller, share = member.controller, member.cluster.share
    controller.change(
        "import samba.dsdb as dsdb\n"
        "once(domain.newgroup, 'everyone of sales')\n"
        "once(domain.newgroup, 'readers', grouptype=dsdb.GTYPE_SECURITY_DOMAIN_LOCAL_GROUP)\n"
        "once(domain.add_remove_group_members, 'everyone of sales', ['carol'])\n"
        "once(domain.add_remove_group_members, 'readers', ['everyone of sales'])\n"
    )
    member.holdfast("domain", "set", "--administrators", r"hf\Everyone of Sales")
    check(len(member.status()["administrators"]) == 1, "the group does not administer the cluster")
    member.holdfast("domain", "set", "--administrators", "none")
    member.holdfast("share", "allow", share, r"HF\readers")
    told = member.holdfast("share", "access", share)
    check(r"HF\readers" in told, f"the group has no name:\n{told}")
    carol = controller.ticket("carol", PASSWORD)
    client = member.client(carol)
    client.open("of-carol.txt").close()
    told = listing(controller.ticket("bob", PASSWORD))
    check("ACCESS_DENIED" in told, f"a user who is in no group may use the share:\n{told}")
    told = member.holdfast("why", r"HF\carol", f"{share}/of-carol.txt")
    check("read  allowed" in told, told)
    controller.change("domain.add_remove_group_members('everyone of sales', ['carol'], False)\n")
    client.open("of-carol.txt").close()
    told = listing(controller.ticket("carol", PASSWORD))
    check("ACCESS_DENIED" in told, f"a user who has left the group may log on and use the share:\n{told}")
    client.drop()
    member.holdfast("share", "revoke", share, "--all")


def names(member):
    """Access control lists name users who have never logged on."""
    controller, share, name = member.controller, member.cluster.share, "dave & o'hara"
    controller.change(f"once(domain.newuser, {name!r}, {PASSWORD!r})\n")
    tickets = controller.ticket("alice", PASSWORD)
    member.client(tickets).open("named.txt").close()
    file, entry = (f"//{SERVER}/{share}", "named.txt"), rf"ACL:HF\{name}:ALLOWED/0x0/READ"
    with_tickets(tickets, "smbcacls", *file, "-a", entry, good=True)
    told = with_tickets(tickets, "smbcacls", *file, good=True)
    check(entry in told and r"OWNER:HF\alice" in told, f"no such entry:\n{told}")
    # Its command line takes one backslash away.
    for wanted, expected in ((r"HF\\bob HF\\nobody", r"HF\bob S-1-5-21-"), ("Bob@hf.test", "Bob@hf.test S-1-5-21-")):
        told = with_tickets(tickets, "rpcclient", SERVER, "-c", f"lookupnames {wanted}")
        check(expected in told, f"no SID for {wanted}:\n{told}")
    controller.change(
        f"once(domain.newuser, 'jörg', {PASSWORD!r})\n"
        "domain.modify_ldif(f'dn: CN=carol,CN=Users,{domain.domain_dn()}\\nchangetype: modify\\n'\n"
        "                   'replace: userPrincipalName\\nuserPrincipalName: c.smith@mail.test\\n')\n"
    )
    for wanted, expected in ((r"hf\JÖRG", r"HF\jörg"), ("c.smith@mail.test", r"HF\carol"), (r"hf.test\dc1$", r"HF\DC1$")):
        told = member.holdfast("why", wanted, share)
        check(expected in told, f"{wanted} is not {expected}:\n{told}")
    for unknown in (r"HF\bo*", r"HF\bob)(cn=*", r"OTHER\bob", r"HF\Account Operators", "HF\\" + "x" * 2000):
        told = member.holdfast("why", unknown, share, good=False)
        check("there is no user" in told, f"{unknown} is found:\n{told}")
    expected = ["HF", REALM.lower(), controller.change("print(domain.get_domain_sid())").split()[-1]]
    until(lambda: member.status()["sid"], "the identity of the domain is not recorded", 60)
    status = member.status()
    check([status[field] for field in ("netbios_name", "forest", "sid")] == expected, f"not {expected}: {status}")


WINBIND_SETTINGS = """[global]
 workgroup = {short}
 realm = {realm}
 security = ads
 netbios name = HOLDFAST
 machine password timeout = 0
 winbind separator = +
 kerberos method = dedicated keytab
 dedicated keytab file = {folder}/keytab
 idmap config * : backend = tdb
 idmap config * : range = 100000-199999
"""


SERVICE_USER, SERVICE_ID, UNIX_ID_OF_CAROL = "holdfast-test", 64_001, 64_002


def ntlm(member):
    """The winbind recipe of docs/domain.md: users of the domain log on with NTLM to a node that runs as a service user."""
    add_computer(member.controller, "client1")
    run("unshare", "--mount", "--propagation", "private", sys.executable, __file__, "--winbind-member", timeout=300)


def start_winbind(stack, folder):
    """Joins the domain with Samba and starts winbind, with the folders that Debian's package makes."""
    own_samba_folders()
    run("install", "-d", "-m", "0750", "-g", "winbindd_priv", "/var/lib/samba/winbindd_privileged")
    settings = WINBIND_SETTINGS.format(short=SambaController.SHORT, realm=REALM, folder=folder)
    replace_file("/etc/samba/smb.conf", folder / "smb.conf", settings)
    administrator = f"Administrator%{SambaController.ADMINISTRATOR}"
    run("net", "ads", "join", "-U", administrator, f"dnshostname={SERVER}", "--no-dns-updates")
    run("net", "ads", "keytab", "create")
    with (folder / "log").open("wb") as log:
        winbind = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", "winbindd", "-F", "--no-process-group", "--debug-stdout"],
            stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True,
        )
    stack.callback(lambda: (os.killpg(winbind.pid, signal.SIGKILL), winbind.wait()))
    until(lambda: "succeeded" in run("wbinfo", "-t", good=False), "winbind does not start", 60)


class ServiceCluster(DevCluster):
    """One node that runs as the service user, with these supplementary groups. Commands still run as root."""

    def __init__(self, program):
        super().__init__(nodes=1)
        self.program, self.groups = program, "--clear-groups"
        os.chown(self.dir, SERVICE_ID, SERVICE_ID)

    def start(self, timeout=90):
        wrapper = self.dir / "as-service-user"
        user = f"--reuid={SERVICE_ID} --regid={SERVICE_ID} {self.groups}"
        wrapper.write_text(f'#!/bin/sh\nexec env -u KRB5_CONFIG setpriv {user} --pdeathsig keep {self.program} "$@"\n')
        wrapper.chmod(0o755)
        with unittest.mock.patch.dict(os.environ, HOLDFAST_BIN=str(wrapper)):
            return super().start(timeout)

    def restart_in_group(self, group):
        self.keep = True
        self.stop()
        self.keep, self.groups = False, f"--groups={group}"
        self.start()


def winbind_member():
    """Runs in a mount namespace of its own, so that its winbind is not that of the controller."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-winbind-")))
        run("umount", shutil.which("wbinfo"))
        start_winbind(stack, folder)
        # The service user may be unable to reach the folder of the build.
        folder.chmod(0o755)
        (folder / "holdfast").touch()
        run("mount", "--bind", binary(), folder / "holdfast")
        stack.callback(run, "umount", "--lazy", folder / "holdfast")
        accounts = "".join(
            f"{name}:x:{number}:{number}::/nonexistent:/usr/sbin/nologin\n"
            for name, number in ((SERVICE_USER, SERVICE_ID), ("HF+carol", UNIX_ID_OF_CAROL))
        )
        replace_file("/etc/passwd", folder / "passwd", pathlib.Path("/etc/passwd").read_text() + accounts)
        cluster = stack.enter_context(ServiceCluster(folder / "holdfast"))
        member = Member(cluster, None, node=1)
        member.holdfast("domain", "keytab", folder / "keytab")
        told = member.holdfast("domain", "set", "--ntlm", "all-users", good=False)
        check("winbindd_priv" in told, f"a node that cannot verify passwords is not told why:\n{told}")
        cluster.restart_in_group("winbindd_priv")
        member.holdfast("domain", "set", "--ntlm", "all-users")
        check(not member.status()["troubles"], f"the recipe leaves problems: {member.status()}")
        for command in (["change-password", "--take-over-account"], ["set", "--password-days", "30"]):
            told = member.holdfast("domain", *command, good=False)
            check("winbind shares" in told, f"winbind loses its account:\n{told}")
        until(lambda: member.status()["sid"], "a service user without krb5.conf cannot read the directory", 60)
        ntlm_logons(member)


def ntlm_logons(member):
    """Each account has the groups that the domain and the host give it, and no others."""
    cluster, share = member.cluster, member.cluster.share

    def expect(expected, user, password=PASSWORD, command="ls"):
        told = run("smbclient", f"//{cluster.address(1)}/{share}", "-p", cluster.port, "--use-kerberos=off",
                   "-t", "60", "-U", f"{user}%{password}", "-c", command, good=False)
        check(expected in told, f"{user}: not {expected}\n{told}")

    # Domain Admins administer the cluster.
    member.holdfast("share", "allow", share, "S-1-5-32-544")
    expect("blocks", r"HF\Administrator", SambaController.ADMINISTRATOR)
    expect("LOGON_FAILURE", r"HF\Administrator", "wrong")
    expect("ACCESS_DENIED", r"HF\bob")
    expect("ACCESS_DENIED", cluster.user, cluster.password)
    member.holdfast("share", "allow", share, r"HF\Domain Users")
    expect("blocks", r"HF\bob")
    folder = cluster.dir / "cluster" / "volume" / "of-carol"
    folder.mkdir(0o750)
    os.chown(folder, UNIX_ID_OF_CAROL, SERVICE_ID)
    expect("blocks", r"HF\carol", command="ls of-carol/*")
    expect("ACCESS_DENIED", r"HF\bob", command="ls of-carol/*")
    expect("ACCESS_DENIED", r"HF\client1$")
    told = member.holdfast("why", r"HF\client1$", share)
    check("read  allowed" not in told, f"`why` counts a computer among the Domain Users:\n{told}")
    member.holdfast("share", "allow", share, r"HF\Domain Computers")
    expect("blocks", r"HF\client1$")
    tickets = cluster.dir / "tickets"
    run("kinit", "-c", f"FILE:{tickets}", f"bob@{REALM}", stdin=PASSWORD + "\n")
    member.client(tickets, timeout=30).drop()


# The last one gives the account another password.
TESTS = [
    takeover, new_keys, machine_password, password_schedule, account_created_again, second_cluster, groups, names,
    floating_address, ntlm,
]


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--keep", type=pathlib.Path, help="folder for the domain, which the next run then finds there")
    arguments.add_argument("tests", nargs="*", help="only these tests")
    arguments.add_argument("--winbind-member", action="store_true", help=argparse.SUPPRESS)
    arguments = arguments.parse_args()
    if arguments.winbind_member:
        winbind_member()
        return
    lacks = missing(*SambaController.NEEDED)
    if os.geteuid() != 0 or lacks:
        print(f"skipped: {lacks + ' is not installed' if lacks else 'it takes root'}")
        return
    enter_own_host()
    begun = time.monotonic()
    with contextlib.ExitStack() as stack:
        scratch = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-ad-")))
        controller = SambaController(scratch, arguments.keep)
        stack.callback(controller.stop)
        # The nodes must not use the winbind of the controller.
        run("mount", "--bind", shutil.which("false"), shutil.which("wbinfo"))
        os.environ["KRB5_CONFIG"] = controller.env["KRB5_CONFIG"]
        controller.change(
            f"for name in ('alice', 'bob', 'carol'):\n    once(domain.newuser, name, {PASSWORD!r})\n"
        )
        cluster = DevCluster()
        # Some clients know no other port.
        cluster.port = 445
        stack.enter_context(cluster)
        member = Member(cluster, controller)
        # A domain that was kept has the account already.
        member.join(*(["--take-over-account"] if arguments.keep else []))
        member.holdfast("user", "add", "alice", stdin="local-pass\n")
        print(f"  the domain: ok ({time.monotonic() - begun:.1f} s)", flush=True)
        chosen = [test for test in TESTS if not arguments.tests or test.__name__ in arguments.tests]
        if run_each(chosen, cluster, member):
            sys.exit(1)


main()
