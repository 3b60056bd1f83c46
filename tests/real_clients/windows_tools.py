"""What Explorer, Computer Management and the password dialog ask for, by Samba's tools and impacket.

Needs root, because smbpasswd knows only port 445. With --domain, the cluster joins a domain of Samba's instead.
"""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

import ndr
from administration import restart
from devcluster import DevCluster, binary
from holdclient import Client, refused
from impacket.dcerpc.v5 import rpcrt, samr, srvs, transport
from impacket.dcerpc.v5.dtypes import NULL
from kerberos import REALM, SERVER, SambaController, enter_own_host, missing, own_samba_folders, run, until
from runner import check, run_each

PASSWORD = "Passw0rd.2"
ADMIN = "admin"
STATUS_ACCESS_DENIED = 0xC0000022
ATTEMPTS_MAX = 5


def holdfast(cluster, *words, stdin=None):
    return run(binary(), *words, "--node-dir", cluster.node_dir(1), stdin=stdin)


def add_user(cluster, name):
    holdfast(cluster, "user", "add", name, stdin=PASSWORD + "\n")


def expect(output, *patterns):
    for pattern in patterns:
        check(re.search(pattern, output), f"no {pattern!r} in:\n{output}")


def rpcclient(cluster, command, user=ADMIN, password=PASSWORD, node=1, options=""):
    binding = f"ncacn_np:{cluster.address(node)}{options}"
    # With chgpasswd4, rpcclient asks for up to a million iterations of PBKDF2.
    command = f"timeout 60000; {command}" if "chgpasswd4" in command else command
    return run("rpcclient", binding, "-U", f"{user}%{password}", "-c", command, good=False)


def connect(cluster, user, node, password=PASSWORD):
    return Client(user, password, cluster.share, cluster.port).connect(cluster.address(node), timeout=30)


def open_pipe(cluster, name, user, node=1):
    rpc = transport.SMBTransport(cluster.address(node), cluster.port, name, user, PASSWORD).get_dce_rpc()
    rpc.connect()
    return rpc


def server_service(cluster, user=ADMIN):
    rpc = open_pipe(cluster, r"\srvsvc", user)
    rpc.bind(srvs.MSRPC_UUID_SRVS)
    return rpc


def error_of(function, *arguments):
    try:
        function(*arguments)
    except rpcrt.DCERPCException as error:
        return str(error)
    return "no error"


def expect_audited(cluster, event, user, detail):
    file = cluster.node_dir(1) / "audit" / "audit.jsonl"

    def is_recorded():
        lines = map(json.loads, file.read_text().split("\n")[:-1])
        return any((e["event"], e.get("user")) == (event, user) and detail in e.get("detail", "") for e in lines)

    until(is_recorded, f"the audit log lacks {event} by {user}: {detail}")


def standalone_server(cluster):
    output = rpcclient(cluster, "dsroledominfo; lsaquery; getusername; lookupnames holdfast; enumdomains")
    expect(output, r"Machine Role = \[2\]", "NULL SID", f"Account Name: {ADMIN}", r"\(Domain: 3\)", "BUILTIN")


def authenticated_binds(cluster):
    # So many SIDs that the request and the response have several fragments.
    command = "lookupsids" + " S-1-5-32-544" * 300
    for options in "[sign]", "[seal]", "[spnego,sign]", "[spnego,seal]":
        output = rpcclient(cluster, command, options=options)
        check(output.count("Administrators") == 300, f"{options}: {output}")
    for user, password in (cluster.user, "wrong"), (ADMIN, PASSWORD):
        pipe = transport.SMBTransport(cluster.address(1), cluster.port, r"\srvsvc", cluster.user, cluster.password)
        rpc = pipe.get_dce_rpc()
        rpc.connect()
        rpc.set_credentials(user, password)
        rpc.set_auth_level(rpcrt.RPC_C_AUTHN_LEVEL_PKT_PRIVACY)
        rpc.bind(srvs.MSRPC_UUID_SRVS)
        expect(error_of(srvs.hNetrShareEnum, rpc, 1), "access_denied")
    expect_audited(cluster, "refused", cluster.user, "not that of the SMB session")


def sessions_of_all_nodes(cluster):
    add_user(cluster, "jane")
    handles = [connect(cluster, "jane", node).open(f"of-jane-{node}.txt", share=0) for node in (1, 2, 3)]
    service = server_service(cluster)
    sessions = srvs.hNetrSessionEnum(service, NULL, "JANE\0", 502)["InfoStruct"]["SessionInfo"]["Level502"]["Buffer"]
    seen = sorted((session["sesi502_transport"], session["sesi502_num_opens"]) for session in sessions)
    check(seen == [(f"node {node}\0", 1) for node in (1, 2, 3)], f"sessions: {seen}")
    connections = srvs.hNetrConnectionEnum(service, cluster.share + "\0", 1)["InfoStruct"]["ConnectInfo"]["Level1"]
    seen = [(entry["coni1_username"], entry["coni1_num_opens"]) for entry in connections["Buffer"]]
    check(seen == [("jane\0", 1)] * 3, f"connections: {seen}")
    expect(rpcclient(cluster, f"netsharegetinfo {cluster.share} 502"), r"num_uses:\s3")
    files = run("net", "rpc", "file", "user", "jane", "-S", cluster.address(2), "-U", f"{ADMIN}%{PASSWORD}")
    expect(files, "of-jane-1.txt", "of-jane-3.txt")

    expect(error_of(srvs.hNetrSessionDel, server_service(cluster, "jane"), NULL, ADMIN + "\0"), "access_denied")
    expect_audited(cluster, "close session", "jane", "no administrator")
    expect(error_of(srvs.hNetrSessionDel, service, "\\\\elsewhere\0", "jane\0"), "ClientNameNotFound|0x908")
    handles[2].write(0, b"still open")
    srvs.hNetrSessionDel(service, "\\\\" + sessions[0]["sesi502_cname"], "jane\0")
    expect(error_of(srvs.hNetrSessionEnum, service, NULL, "jane\0", 1), "UserNotFound|0x8ad")
    other = connect(cluster, ADMIN, 1)
    for node in 1, 2, 3:
        other.open(f"of-jane-{node}.txt").close()
    other.drop()
    expect_audited(cluster, "close session", ADMIN, "jane at")


def share_permissions(cluster):
    """A descriptor that was read earlier replaces the entries, for clients of every node."""
    add_user(cluster, "joe")
    share = cluster.share
    holdfast(cluster, "user", "sid", "joe", "--sid", "S-1-5-21-7-8-9-1500")
    holdfast(cluster, "share", "allow", share, "joe")
    limited = holdfast(cluster, "share", "access", share)
    expect(rpcclient(cluster, f"netsharegetinfo {share} 502"), "SID: S-1-5-21-7-8-9-1500")
    service = server_service(cluster)
    info = srvs.hNetrShareGetInfo(service, share + "\0", 502)["InfoStruct"]["ShareInfo502"]
    holdfast(cluster, "share", "revoke", share, "--all")
    expect(error_of(srvs.hNetrShareSetInfo, server_service(cluster, "joe"), share + "\0", 502, info), "access_denied")
    connect(cluster, ADMIN, 2).drop()
    srvs.hNetrShareSetInfo(service, share + "\0", 502, info)
    check(holdfast(cluster, "share", "access", share) == limited, "the entries differ")
    refused(lambda: connect(cluster, ADMIN, 2), STATUS_ACCESS_DENIED)
    connect(cluster, "joe", 3).drop()
    expect_audited(cluster, "change access to share", ADMIN, "allow 0x")
    holdfast(cluster, "share", "revoke", share, "--all")


def own_password(cluster):
    add_user(cluster, "kim")
    old = PASSWORD
    # More changes than attempts are allowed: those that succeed do not count.
    for number, command in enumerate(["chgpasswd2", "chgpasswd3"] * 2 + ["chgpasswd4"]):
        new = f"Pässwort-{number}"
        output = rpcclient(cluster, f"{command} kim {old} {new}", "kim", old, node=number % 3 + 1)
        check("NT_STATUS" not in output, f"{command}: {output}")
        old = new
    run("smbpasswd", "-r", cluster.address(2), "-U", "kim", "-s", stdin=f"{old}\n{PASSWORD}\n{PASSWORD}\n")
    connect(cluster, "kim", 3).drop()
    expect(rpcclient(cluster, "getusername", "kim", old), "LOGON_FAILURE")
    expect_audited(cluster, "change password", "kim", "done")
    expect(rpcclient(cluster, f"chgpasswd4 kim wrong {old}", "kim"), "WRONG_PASSWORD")
    for command in f"chgpasswd2 {ADMIN} {PASSWORD} new", "chgpasswd2 nobody old new", "enumdomusers":
        expect(rpcclient(cluster, command, "kim"), "ACCESS_DENIED")


def attempts_are_limited_in_the_cluster(cluster):
    add_user(cluster, "lee")

    def change(node, old="wrong"):
        rpc = open_pipe(cluster, r"\samr", "lee", node)
        rpc.bind(samr.MSRPC_UUID_SAMR)
        return error_of(samr.hSamrUnicodeChangePasswordUser2, rpc, "\0", "lee", old, "new")

    expect(change(1), "WRONG_PASSWORD")
    with concurrent.futures.ThreadPoolExecutor(9) as pool:
        errors = list(pool.map(change, [1, 2, 3] * 3))
    check(sum("LOCKED_OUT" not in error for error in errors) < ATTEMPTS_MAX, f"too many attempts: {errors}")
    restart(cluster, 3)
    for node in 1, 2, 3:
        expect(change(node, PASSWORD), "LOCKED_OUT")
    connect(cluster, "lee", 2).drop()


def with_kerberos(*command):
    return run(*command, "--use-kerberos=required", good=False, stdin="\n")


def member_server(cluster):
    """Every node describes the domain as its controller does."""
    administrator = f"Administrator%{SambaController.ADMINISTRATOR}"
    domain = run("rpcclient", SambaController.ADDRESS, "-U", administrator, "-c", "lsaquery; lsaquery 12")
    expect(domain, "S-1-5-21-")
    for node in 1, 2, 3:
        until(lambda node=node: "Role = [3]" in rpcclient(cluster, "dsroledominfo", node=node), "no member", 60)
        output = rpcclient(cluster, "lsaquery; lsaquery 12", node=node)
        check(output == domain, f"the controller reports:\n{domain}\nnode {node}:\n{output}")
    expect(rpcclient(cluster, "wkssvc_getjoininformation"), r"HF \(3\)")


def domain_accounts(cluster):
    for options in "", "[krb5,sign]", "[krb5,seal]", "[spnego,krb5,seal]":
        output = with_kerberos("rpcclient", f"ncacn_np:{SERVER}{options}", "-c", "getusername; lookupnames sales hf")
        expect(output, "Authority Name: HF", r"sales S-1-5-21-.*Group", r"hf S-1-5-21-.*Domain")
    share = f"//{SERVER}/{cluster.share}"
    with_kerberos("smbclient", share, "-c", "mkdir offers")
    with_kerberos("smbcacls", share, "offers", "-a", "ACL:sales:ALLOWED/0x0/READ")
    expect(with_kerberos("smbcacls", share, "offers"), r"ACL:HF\\sales:ALLOWED/0x0/READ")
    expect(with_kerberos("net", "rpc", "share", "list", "-S", SERVER), cluster.share)
    expect(with_kerberos("rpcclient", SERVER, "-c", f"netsharegetinfo {cluster.share} 502"), "SID: S-1-1-0")
    # A user of the cluster with the same name is another account.
    add_user(cluster, "Administrator")
    expect(with_kerberos("rpcclient", SERVER, "-c", f"chgpasswd2 Administrator {PASSWORD} new"), "ACCESS_DENIED")


def member_responses(cluster):
    ndr.domain_role(cluster, "MEMBER_SERVER")
    ndr.workstation_service(cluster)
    ndr.security_authority(cluster)


def start_domain(stack):
    """Starts a controller, and gives this process the tickets of its administrator."""
    scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-ad-"))
    controller = SambaController(pathlib.Path(scratch))
    stack.callback(controller.stop)
    controller.change("once(domain.newgroup, 'sales')\n")
    os.environ["KRB5_CONFIG"] = controller.env["KRB5_CONFIG"]
    os.environ["KRB5CCNAME"] = f"FILE:{controller.ticket('Administrator', SambaController.ADMINISTRATOR)}"


STANDALONE_TESTS = [
    standalone_server,
    authenticated_binds,
    sessions_of_all_nodes,
    share_permissions,
    own_password,
    attempts_are_limited_in_the_cluster,
]


def main():
    in_domain = "--domain" in sys.argv
    lacks = missing("rpcclient", "smbpasswd", "net", *(SambaController.NEEDED if in_domain else ()))
    if os.geteuid() != 0 or lacks:
        print(f"skipped: {lacks + ' is not installed' if lacks else 'it takes root'}")
        return 0
    enter_own_host()
    with contextlib.ExitStack() as stack:
        if in_domain:
            start_domain(stack)
        else:
            own_samba_folders()
        cluster = DevCluster()
        cluster.port = 445
        stack.enter_context(cluster)
        add_user(cluster, ADMIN)
        holdfast(cluster, "user", "sid", ADMIN, "--group", "S-1-5-32-544")
        holdfast(cluster, "audit", "set", "logons", "refusals", "administration")
        if in_domain:
            password = SambaController.ADMINISTRATOR + "\n"
            holdfast(cluster, "domain", "join", REALM.lower(), "--user", "Administrator", stdin=password)
        return (
            run_each(
                [member_server, domain_accounts, member_responses] if in_domain else STANDALONE_TESTS, cluster, cluster
            )
            > 0
        )


if __name__ == "__main__":
    sys.exit(main())
