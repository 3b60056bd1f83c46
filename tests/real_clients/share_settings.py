"""Settings of shares and `holdfast acl`, as smbclient sees them through several nodes. Needs root, for btrfs."""

import json
import os
import pathlib
import re
import subprocess
import sys
import threading
import time
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "linux_client"))
import runner
import size_limit
from administration import attempt, expect_status, holdfast, restart, volume_of, wait_until
from devcluster import DevCluster, binary
from smbtools import Smbclient, run
from storages import mounted

BIN = ".holdfast-recycle"
PUT = f"put {__file__}"


def client(cluster, share, user="jane", node=1):
    return Smbclient(cluster.address(node), cluster.port, user, "pass", share)


def add_share(cluster, name, *options):
    directory = volume_of(cluster) / name
    directory.mkdir(exist_ok=True)
    # The share of `dev` is the whole volume.
    holdfast(cluster, "share", "add", name, "--path", name, "--allow-overlap", *options)
    return directory


def home_directories(cluster):
    homes = add_share(cluster, "homes", "--home-directories", "--recycle-days", 1)
    client(cluster, "homes").do(f"{PUT} diary", f"{PUT} old", "del old")
    assert "diary" in client(cluster, "JANE", node=2).do("ls")
    assert list(homes.glob(f"jane/{BIN}/*/*/old"))
    assert "diary" not in client(cluster, "homes", "joe", node=3).do("ls")
    assert "allowed" in holdfast(cluster, "why", "jane", "homes/diary")
    expect_status(client(cluster, "jane", "joe"), "ls", "BAD_NETWORK_NAME")
    expect_status(client(cluster, "demo", "joe"), "get homes/jane/diary -", "ACCESS_DENIED")
    (homes / "joe/link").symlink_to("../jane")
    expect_status(client(cluster, "homes", "joe"), "get link/diary -", "")
    (homes / "test").symlink_to("jane")
    expect_status(client(cluster, "homes", "test"), "ls", "BAD_NETWORK_NAME")
    holdfast(cluster, "share", "set", "homes", "--by-user-name", "no")
    expect_status(client(cluster, "jane"), "ls", "BAD_NETWORK_NAME")


def networks(cluster):
    add_share(cluster, "office", "--allowed-networks", "192.0.2.0/24", "--unlisted")
    expect_status(client(cluster, "office", node=2), "ls", "ACCESS_DENIED")
    holdfast(cluster, "share", "set", "office", "--allowed-networks", "192.0.2.0/24,127.0.0.0/8")
    client(cluster, "office", node=2).do("ls")
    holdfast(cluster, "share", "set", "office", "--allowed-networks", "none", "--denied-networks", "127.0.0.1")
    expect_status(client(cluster, "office"), "ls", "ACCESS_DENIED")
    listed = run("smbclient", "-L", cluster.address(1), "-p", cluster.port, "-U", "jane%pass")
    assert "demo" in listed and "office" not in listed, listed


def hidden_and_forbidden_names(cluster):
    directory = add_share(cluster, "names", "--hidden-names", ".*", "--forbidden-names", "*.exe,top secret")
    (directory / "top secret").mkdir()
    for name in (".profile", "setup.exe", "top secret/plan"):
        (directory / name).touch()
    (directory / "link").symlink_to("top secret")
    jane = client(cluster, "names")
    listing = jane.do("ls")
    assert re.search(r"\.profile +A?H", listing) and "exe" not in listing and "secret" not in listing, listing
    assert re.search(r"attributes: H", jane.do("allinfo .profile"))
    short_name = client(cluster, "demo").do('altname "names/top secret"').strip()
    for path in ("SETUP.EXE", "setup.exe::$DATA", "top secret/plan", f"{short_name}/plan", "link/plan"):
        expect_status(jane, f'get "{path}" -', "OBJECT_")
    for command in (f"{PUT} new.exe", "rename .profile new.exe", "hardlink .profile new.exe", "mkdir new.exe"):
        expect_status(jane, command, "ACCESS_DENIED")
    client(cluster, "demo", node=2).do("mkdir names/old", f"{PUT} names/old/setup.exe")
    expect_status(jane, "rmdir old", "DIRECTORY_NOT_EMPTY")
    holdfast(cluster, "share", "set", "names", "--delete-forbidden-names")
    jane.do("rmdir old")
    assert not (directory / "old").exists()


def recycle_bin(cluster):
    directory = add_share(cluster, "kept", "--recycle-days", 30)
    jane = client(cluster, "kept")
    jane.do("mkdir a", f"{PUT} a/plan.txt", "del a/plan.txt", f"{PUT} a/plan.txt", f"{PUT} a/unreadable")
    holdfast(cluster, "acl", "set", "kept/a/unreadable", "--replace", "--owner", "joe", "--full", "joe")
    client(cluster, "kept", node=2).do("del a/plan.txt", "del a/unreadable", "rmdir a")
    (deleted,) = (path.relative_to(directory) for path in directory.glob(f"{BIN}/jane (*)/*/a"))
    listing = jane.do(f'ls "{deleted}/*"')
    assert listing.count("plan") == 2 and "unreadable" not in listing, listing
    expect_status(jane, f'get "{deleted}/unreadable" -', "ACCESS_DENIED")

    assert "jane" not in client(cluster, "kept", "joe").do(f"ls {BIN}/*")
    short_bin = jane.do(f"altname {BIN}").strip()
    for share, path in (("kept", deleted), ("demo", f"kept/{deleted}"), ("kept", str(deleted).replace(BIN, short_bin))):
        expect_status(client(cluster, share, "joe", node=3), f'get "{path}/plan.txt" -', "ACCESS_DENIED")
    expect_status(client(cluster, "kept", "joe"), f"rename {BIN} exposed", "")
    expect_status(jane, f'{PUT} "{deleted}/new"', "ACCESS_DENIED")

    client(cluster, "kept", node=3).do(f'rename "{deleted}/plan.txt" plan.txt', f'del "{deleted}/plan*"')
    assert list(directory.rglob("plan*")) == [directory / "plan.txt"]
    assert (directory / "plan.txt").read_bytes() == pathlib.Path(__file__).read_bytes()


def a_node_killed_during_deletions_loses_no_file(cluster):
    directory = add_share(cluster, "killed", "--recycle-days", 30)
    names = sorted(f"file{number}" for number in range(300))
    for name in names:
        (directory / name).write_text(name)
    for node in (1, 2, 3, 1, 2, 3):
        remaining = len(os.listdir(directory))
        deleting = threading.Thread(target=attempt, args=(client(cluster, "killed", node=node), "del file*"))
        deleting.start()
        wait_until("deletions begin", lambda remaining=remaining: len(os.listdir(directory)) < remaining)
        restart(cluster, node)
        deleting.join()
    client(cluster, "killed").do("del file*")
    assert sorted(path.read_text() for path in directory.glob(f"{BIN}/*/*/*")) == names


def access_control_lists(cluster):
    directory = add_share(cluster, "lists")
    (directory / "payroll/2026").mkdir(parents=True)
    for number in range(70):
        (directory / f"payroll/2026/{number}").touch()
    jane, joe = client(cluster, "lists"), client(cluster, "lists", "joe", node=2)
    assert "mode 0755" in holdfast(cluster, "acl", "show", "lists/payroll")
    holdfast(cluster, "acl", "set", "lists/payroll", "--replace", "--change", "jane", "--recursive", "--yes")
    jane.do(f"{PUT} payroll/2026/9", f"{PUT} payroll/new")
    for command in ("ls payroll/*", "get payroll/2026/9 -", "get payroll/new -"):
        expect_status(joe, command, "ACCESS_DENIED")
    holdfast(cluster, "acl", "set", "lists/payroll/new", "--read", "joe")
    joe.do("get payroll/new /dev/null")
    expect_status(joe, f"{PUT} payroll/new", "ACCESS_DENIED")
    acl = json.loads(holdfast(cluster, "acl", "set", "lists/payroll/new", "--inherit", "--json"))
    assert [(entry["name"], entry["flags"]) for entry in acl["entries"]] == [("jane", ["inherited"])], acl


def size_limit_on_btrfs(cluster):
    directory = volume_of(cluster) / "limited"
    run("btrfs", "subvolume", "create", directory)
    run("btrfs", "quota", "enable", directory)
    run("btrfs", "quota", "rescan", "-w", directory)
    add_share(cluster, "limited", "--size-limit", size_limit.LIMIT)
    clients = [client(cluster, "limited", node=node) for node in (1, 2, 3)]
    size_limit.check_size_limit(clients, lambda: run("sync", "-f", directory))
    size_limit.check_size_on_mount(cluster.address(2), f"port={cluster.port},username=jane,password=pass")
    holdfast(cluster, "share", "set", "limited", "--size-limit", "none")
    clients[0].do(f"put {directory}/again more", f"put {directory}/again most")


def an_interrupted_apply_leaves_all_or_nothing(cluster):
    def users():
        return len(json.loads(holdfast(cluster, "user", "list", "--json", node=3)))

    before = users()
    file = cluster.dir / "users.toml"
    file.write_text("format = 1\n" + "".join(f'[[user]]\nname = "user{number}"\n' for number in range(8000)))
    command = [binary(), "apply", file, "--yes", "--node-dir", cluster.node_dir(1)]
    # Each attempt gets further than the one before.
    delay = 0.4
    while (count := users()) == before:
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as applying:
            next(line for line in applying.stdout if "user7999" in line or "No changes" in line)
            time.sleep(delay)
            restart(cluster, 1)
        assert delay < 20, "apply does not succeed"
        delay *= 1.5
    assert count == before + 8000
    assert holdfast(cluster, "apply", file).endswith("No changes.\n")


def main():
    tests = [home_directories, networks, hidden_and_forbidden_names, recycle_bin, access_control_lists]
    tests += [a_node_killed_during_deletions_loses_no_file, size_limit_on_btrfs]
    tests += [an_interrupted_apply_leaves_all_or_nothing]
    with mounted("btrfs") as mount, mock.patch("tempfile.tempdir", str(mount)), DevCluster() as cluster:
        for user in ("jane", "joe"):
            holdfast(cluster, "user", "add", user, input="pass\n")
        return runner.run_each(tests, cluster, cluster) > 0


if __name__ == "__main__":
    sys.exit(main())
