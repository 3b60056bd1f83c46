"""Moves a Samba server by the commands of docs/from-samba.md, and compares what each user may do before and after.

Needs root. The Unix accounts exist only in a mount namespace of this test."""

import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import attempt, volume_of, wait_until
from devcluster import ROOT, DevCluster, binary
from smbtools import Smbclient, run

SAMBA_PORT = 445
USERS = {"jane": 61001, "joe": 61002, "ann": 61003, "bob": 61004, "former": 61005, "expired": 61006}
GROUPS = {"planners": (62001, "jane,joe,former"), "auditors": (62002, "ann,joe")}
GLOBAL = """[global]
    log file = {home}/log
    ncalrpc dir = {home}/ncalrpc
    load printers = no
    obey pam restrictions = yes
    server min protocol = SMB3_02
    include = {home}/shares.conf
"""
SHARES = {
    "open": "writable = yes\nveto files = /*.exe/",
    "team": "valid users = @planners, bob\nwrite list = @auditors",
    "mixed": "read only = no\nread list = @planners\nwrite list = joe\ninvalid users = bob",
    "mapped": "valid users = @Revision +jane\nwriteable = true\ncreate mask = 0600",
    "lists": "read only = no\nvfs objects = acl_xattr",
    "remote": "read only = no\nhosts deny = 127.",
    "homes": "read only = no\nvalid users = %S",
}
# Name: owner, group, and the modes of the directory and of the file in it.
TREE = {
    "public": (0, 0, 0o777, 0o666),
    "of-root": (0, 0, 0o755, 0o644),
    "fixed": (0, 0, 0o755, 0o666),
    "private": (USERS["jane"], USERS["jane"], 0o700, 0o644),
    "locked": (USERS["jane"], USERS["jane"], 0o555, 0o644),
    "of-group": (0, GROUPS["planners"][0], 0o2770, 0o660),
    "sticky": (USERS["ann"], 0, 0o1777, 0o666),
}


def add_unix_accounts(home, tree):
    users = "".join(f"{name}:x:{uid}:{uid}::{tree}/homes/{name}:/bin/false\n" for name, uid in USERS.items())
    groups = {name: (uid, "") for name, uid in USERS.items()} | GROUPS
    groups = "".join(f"{name}:x:{gid}:{members}\n" for name, (gid, members) in groups.items())
    shadow = "".join(f"{name}:!:1:::::{1 if name == 'expired' else ''}:\n" for name in USERS)
    (home / "shadow").write_text(shadow)
    run("mount", "--bind", home / "shadow", "/etc/shadow")
    for name, lines in (("passwd", users), ("group", groups)):
        (home / name).write_text(lines + pathlib.Path("/etc", name).read_text())
        run("mount", "--bind", home / name, f"/etc/{name}")


def create_tree(tree):
    roots = [tree / share for share in SHARES if share != "homes"] + [tree / "homes" / user for user in USERS]
    for root in roots:
        for name, (uid, gid, directory_mode, file_mode) in TREE.items():
            (root / name).mkdir(parents=True)
            for path in (root / name / file for file in ("file", "file.exe", *USERS)):
                path.touch()
                os.chown(path, uid, gid)
                path.chmod(file_mode)
            os.chown(root / name, uid, gid)
            (root / name).chmod(directory_mode)


def configure_samba(home, tree):
    conf = home / "smb.conf"
    directories = ("private dir", "state directory", "cache directory", "lock directory", "pid directory")
    conf.write_text("".join(f"{name} = {home}\n" for name in directories) + GLOBAL.format(home=home))
    paths = {share: "" if share == "homes" else f"path = {tree / share}\n" for share in SHARES}
    (home / "shares.conf").write_text("".join(f"[{name}]\n{paths[name]}{text}\n" for name, text in SHARES.items()))
    for user in USERS:
        run("smbpasswd", "-c", conf, "-a", "-s", user, input=f"{user}-secret\n" * 2)
    run("smbpasswd", "-c", conf, "-d", "former")
    run("net", "-s", conf, "groupmap", "add", "ntgroup=Revision", "unixgroup=auditors", "type=local")
    return conf


def client(port, user, share):
    return Smbclient("127.0.0.1", port, user, f"{user}-secret", share)


def set_acls():
    """Only jane and the mapped group reach `private`, whose files are more open than that."""
    for path, entries in (
        ("private", "Revision:ALLOWED/0x0/READ"),
        ("private/file", "ann:ALLOWED/0x0/CHANGE,ACL:Everyone:ALLOWED/0x0/READ"),
        ("private/file.exe", "joe:DENIED/0x0/FULL,ACL:Revision:ALLOWED/0x0/READ"),
    ):
        options = ["-U", "jane%jane-secret"]
        run("smbcacls", "//127.0.0.1/lists", path, *options, "--set", f"ACL:jane:ALLOWED/0x0/FULL,ACL:{entries}")


def probe(port):
    """Whether each command of each user on each share succeeds. Later users also try the files that jane creates."""
    results = {}
    for user in USERS:
        templates = [
            "ls @/*",
            "get @/file /dev/null",
            "get @/file.exe /dev/null",
            "put /etc/hosts @/file",
            f"mkdir @/dir-{user}",
        ]
        templates += [
            f"put /etc/hosts @/by-{user}",
            "get @/by-jane /dev/null",
            f"del @/{user}",
            "put /etc/hosts @/dir-jane/file",
        ]
        commands = [template.replace("@", name) for name in TREE for template in templates]
        for share in SHARES:
            call = [str(word) for word in client(port, user, user if share == "homes" else share).call]
            script = "\npwd\n".join(commands) + "\n"
            output = subprocess.run(call, input=script, capture_output=True, text=True, check=False).stdout
            # A refused logon or tree connect counts for every command.
            outputs = output.split("Current directory") if "Current directory" in output else [output] * len(commands)
            for command, output in zip(commands, outputs, strict=True):
                results[user, share, command] = "NT_STATUS" not in output
    for dialect in ("SMB2_10", "SMB3_00", "SMB3_02"):
        older = client(port, "jane", "open")
        older.call += ["-m", dialect]
        results["jane", "open", dialect] = "NT_STATUS" not in attempt(older, "ls")
    return results


def new_owners(root):
    """User and group of all that `probe` has created. With `acl_xattr`, Samba ignores the set-group-id bit."""
    created = (path for pattern in ("by-*", "dir-*") for path in root.rglob(pattern))
    created = (path for path in created if not path.is_relative_to(root / "lists/of-group"))
    return {path.relative_to(root): (path.stat().st_uid, path.stat().st_gid) for path in created}


def documented(command, replacements):
    line = re.search(rf"^ *holdfast ({command} .*)$", (ROOT / "docs/from-samba.md").read_text(), re.MULTILINE)[1]
    return [binary(), *(replacements.get(word, word) for word in shlex.split(line, comments=True))]


def compare(home):
    tree, volume = home / "tree", home / "volume"
    add_unix_accounts(home, tree)
    create_tree(tree)
    conf = configure_samba(home, tree)
    command = ["smbd", "--foreground", "--no-process-group", "--configfile", conf]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, start_new_session=True) as smbd:
        try:
            wait_until("Samba serves", lambda: "NT_STATUS" not in attempt(client(SAMBA_PORT, "jane", "open"), "ls"))
            set_acls()
            run("cp", "-a", tree, volume)
            expected = probe(SAMBA_PORT)
        finally:
            smbd.terminate()
    run(*documented("from-samba", {"/etc/samba/smb.conf": conf, "/srv/samba": tree}), cwd=home)
    # The hosts of the cluster need not have the Unix accounts.
    run("umount", "/etc/passwd", "/etc/group")
    with DevCluster() as cluster:
        run("cp", "-a", *volume.iterdir(), volume_of(cluster))
        run(binary(), "share", "remove", cluster.share, "--node-dir", cluster.node_dir(1))
        run(*documented("apply", {}), "--yes", "--node-dir", cluster.node_dir(1), cwd=home)
        found = probe(cluster.port)
        owners = new_owners(volume_of(cluster))
    differences = [key for key in expected if expected[key] != found[key]]
    for key in differences:
        print("only Holdfast grants" if found[key] else "only Samba grants", *key)
    grants = sum(expected.values())
    print(f"{grants} grants and {len(expected) - grants} refusals of Samba, {len(differences)} differ")
    assert grants and not differences
    assert owners and owners == new_owners(tree), set(owners.items()) ^ set(new_owners(tree).items())


def main():
    if sys.argv[1:] != ["--in-namespaces"]:
        namespaces = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, __file__, "--in-namespaces"])
    run("ip", "link", "set", "lo", "up")
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="holdfast-from-samba-") as home:
        os.chmod(home, 0o755)
        compare(pathlib.Path(home))


if __name__ == "__main__":
    main()
