"""Samba's smbclient against every node of a cluster, in every dialect, signed and encrypted."""
import argparse
import hashlib
import os
import pathlib
import re
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import DevCluster, binary

# Dialect, protection, and the algorithm where there is a choice.
WAYS = [
    ("SMB2_02", "sign", None),
    ("SMB2_10", "sign", None),
    ("SMB3_00", "sign", None),
    ("SMB3_00", "encrypt", None),
    ("SMB3_02", "sign", None),
    ("SMB3_02", "encrypt", None),
    *(("SMB3_11", "sign", name) for name in ("hmac-sha256", "aes-128-cmac")),
    *(
        ("SMB3_11", "encrypt", name)
        for name in ("aes-128-ccm", "aes-128-gcm", "aes-256-ccm", "aes-256-gcm")
    ),
]


class Smbclient:
    """One way of calling smbclient."""

    def __init__(self, cluster, node, protection, dialect="SMB3_11", algorithm=None):
        self.cluster, self.node = cluster, node
        self.common = [
            "-p", str(cluster.port), "-U", f"{cluster.user}%{cluster.password}",
            "-m", dialect, f"--option=client min protocol={dialect}",
            f"--client-protection={protection}", "-d", "1",
        ]
        if algorithm:
            kind = "signing" if protection == "sign" else "encryption"
            self.common.append(f"--option=client smb3 {kind} algorithms={algorithm}")

    def run(self, *commands, good=True, share=None, user=None):
        where = f"//{self.cluster.address(self.node)}/{share or self.cluster.share}"
        call = ["smbclient", where, *self.common, "-c", ";".join(commands)]
        if user:
            call += ["-U", user]
        done = subprocess.run(call, check=False, capture_output=True, text=True, timeout=600)
        text = done.stdout + done.stderr
        if good and (done.returncode != 0 or "NT_STATUS" in text):
            raise AssertionError(f"{commands}: exit {done.returncode}\n{text}")
        if not good and done.returncode == 0 and "NT_STATUS" not in text:
            raise AssertionError(f"{commands} must fail\n{text}")
        return text

    def shares(self, user=None):
        call = ["smbclient", "-L", f"//{self.cluster.address(self.node)}", *self.common]
        if user:
            call += ["-U", user]
        done = subprocess.run(call, check=False, capture_output=True, text=True, timeout=60)
        if done.returncode != 0:
            raise AssertionError(f"-L: {done.stdout}{done.stderr}")
        return done.stdout


def digest(path):
    total = hashlib.sha256()
    with open(path, "rb") as source:
        while piece := source.read(1 << 20):
            total.update(piece)
    return total.hexdigest()


def one_way(cluster, node, protection, payload, expected):
    client = Smbclient(cluster, node, protection)
    listed = client.shares()
    if cluster.share not in listed or "IPC$" not in listed:
        raise AssertionError(f"-L does not list the shares:\n{listed}")
    prefix = f"n{node}-{protection}"
    back = cluster.dir / f"back-{prefix}"
    begun = time.monotonic()
    client.run(f"put {payload} {prefix}.bin")
    middle = time.monotonic()
    client.run(f"get {prefix}.bin {back}")
    ended = time.monotonic()
    if digest(back) != expected:
        raise AssertionError("what came back differs")
    back.unlink()
    client.run(f"mkdir {prefix}-dir", f"rename {prefix}.bin {prefix}-dir\\Moved.bin")
    text = client.run(f"cd {prefix}-dir", "ls")
    if "Moved.bin" not in text:
        raise AssertionError(f"ls does not show the renamed file:\n{text}")
    text = client.run(f"allinfo {prefix}-dir\\mOVED.BIN")
    if "create_time" not in text:
        raise AssertionError(f"allinfo tells too little:\n{text}")
    # Another node sees it at once.
    other = Smbclient(cluster, node % cluster.count + 1, protection)
    other.run(f"ls {prefix}-dir\\Moved.bin")
    client.run(f"rmdir {prefix}-dir", good=False)
    client.run(f"del {prefix}-dir\\Moved.bin", f"rmdir {prefix}-dir")
    client.run(f"ls {prefix}-dir", good=False)
    size = os.path.getsize(payload) / 2**20
    print(
        f"  node {node}, {protection}: {size:.0f} MiB, put {size / (middle - begun):.0f} MiB/s, "
        f"get {size / (ended - middle):.0f} MiB/s",
        flush=True,
    )


def dialects(cluster, payload):
    """Every dialect with every algorithm: a file goes there and back."""
    expected = digest(payload)
    back = cluster.dir / "back-dialect"
    for node, (dialect, protection, algorithm) in enumerate(WAYS):
        client = Smbclient(cluster, node % cluster.count + 1, protection, dialect, algorithm)
        client.run(f"put {payload} dialect.bin", f"get dialect.bin {back}", "del dialect.bin")
        if digest(back) != expected:
            raise AssertionError(f"{dialect}, {protection}, {algorithm}: what came back differs")
        print(f"  {dialect}, {protection}{f' by {algorithm}' if algorithm else ''}", flush=True)


def wrong_credentials(cluster):
    client = Smbclient(cluster, 1, "sign")
    for user in (f"{cluster.user}%wrong", "nobody%pass", "%"):
        text = client.run("ls", good=False, user=user)
        if "LOGON_FAILURE" not in text and "ACCESS_DENIED" not in text:
            raise AssertionError(f"{user} was refused for another reason:\n{text}")
    client.run("ls", good=False, share="absent")
    client.run("ls")


def who_is_who(cluster):
    """What clients show instead of SIDs, and the short names of files."""
    client = Smbclient(cluster, 1, "sign")
    client.run("mkdir \"Annual reports\"")
    found = re.search(r"altname: (\S+)", client.run("allinfo \"Annual reports\""))
    if not found or "~" not in found.group(1):
        raise AssertionError("allinfo tells no short name")
    def ask(question):
        call = ["rpcclient", cluster.address(1), *client.common, "-c", question]
        return subprocess.run(call, check=False, capture_output=True, text=True, timeout=60).stdout

    sid = re.search(rf"^{cluster.user} (S-1-5-21-\S+) \(User: 1\)$", ask(f"lookupnames {cluster.user}"), re.MULTILINE)
    if not sid:
        raise AssertionError("rpcclient does not find the user's SID")
    named = ask(f"lookupsids {sid.group(1)}")
    if not re.search(rf"\\{cluster.user} \(1\)$", named, re.MULTILINE):
        raise AssertionError(f"rpcclient does not find the user's name:\n{named}")


def rights_to_a_share(cluster):
    """A share that is closed to one user and read-only for another, and hides what a user may not read."""
    def holdfast(*command, stdin=""):
        call = [binary(), *command, "--node-dir", cluster.node_dir(1)]
        subprocess.run(call, check=True, capture_output=True, text=True, timeout=60, input=stdin)

    client, jane = Smbclient(cluster, 2, "sign"), "jane%secret"
    holdfast("user", "add", "jane", stdin="secret\n")
    holdfast("share", "add", "plans", "--path=", "--hide-unreadable")
    for name, mode in (("open.txt", 0o644), ("closed.txt", 0o600)):
        made = cluster.dir / "cluster" / "volume" / name
        made.write_text(name)
        made.chmod(mode)
    holdfast("share", "allow", "plans", "jane", "--read")
    if "ACCESS_DENIED" not in client.run("ls", share="plans", good=False):
        raise AssertionError("a user without a right to the share is refused for another reason")
    if "plans" in client.shares() or "plans" not in client.shares(jane):
        raise AssertionError("each user must see the shares that are open to that user")
    listed = client.run("ls", share="plans", user=jane)
    if "open.txt" not in listed or "closed.txt" in listed:
        raise AssertionError(f"jane must see the files that she may read:\n{listed}")
    client.run("put /etc/hostname new.txt", share="plans", user=jane, good=False)


def encryption_for_all(cluster):
    """The cluster demands encryption: clients that can go on, those of dialects that cannot are
    refused."""
    call = ["smbclient", f"//{cluster.address(2)}/{cluster.share}", "-p", str(cluster.port),
            "-U", f"{cluster.user}%{cluster.password}", "-m", "SMB3_11", "-d", "1", "-c", "ls"]
    # «client smb encrypt=off» still offers ciphers, and encrypts when it is told to.
    without = [*call, "-m", "SMB2_10"]

    def fails(command):
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
        return done.returncode != 0 or "NT_STATUS" in done.stdout + done.stderr

    for rule, command, refused in (
        ("required", call, False), ("required", without, True), ("desired", without, False),
    ):
        cluster.set_encryption(rule)
        if fails(command) != refused:
            raise AssertionError(f"encryption {rule}: {command} must {'fail' if refused else 'work'}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="size of the file that goes both ways")
    options = parser.parse_args()
    with DevCluster() as cluster:
        cluster.set_encryption("marked-shares")
        payload = cluster.dir / "payload"
        with open(payload, "wb") as target:
            target.writelines(os.urandom(1 << 20) for _ in range(options.mib))
        expected = digest(payload)
        for node in range(1, cluster.count + 1):
            for protection in ("sign", "encrypt"):
                one_way(cluster, node, protection, payload, expected)
        few = cluster.dir / "few"
        few.write_bytes(os.urandom(3 << 20))
        dialects(cluster, few)
        cluster.set_encryption("desired")
        wrong_credentials(cluster)
        who_is_who(cluster)
        rights_to_a_share(cluster)
        encryption_for_all(cluster)
    print("smbclient: all passed")


if __name__ == "__main__":
    main()
