"""`holdfast backup` with restic: to a directory, S3, SFTP, and a REST server that refuses deletions."""

import contextlib
import json
import os
import subprocess
import time

import pytest

from .backups import SECRET, ResticBackup, start_append_only_rest, start_s3
from .file_changes import create_tree, describe_tree, differences
from .loop_node import IN_SUBVOLUME, NODE
from .other_site import OtherSite
from .processes import run, spawn
from .waiting import until

pytestmark = [pytest.mark.root, pytest.mark.slow]

YEAR_2400 = 13_569_465_600


@pytest.fixture
def exits():
    with contextlib.ExitStack() as exits:
        yield exits


@pytest.fixture
def backup(new_loop_node):
    return ResticBackup(new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME))


def with_server(node, server):
    target, credentials = server
    file = node.directory / "credentials"
    file.write_text(credentials.replace("\n", "\r\n"), encoding="utf-16")
    return ResticBackup(node, target, "--credentials", file)


def by_sftp(node, site):
    target = f"sftp://root@127.0.0.1:{site.port}/{site.disk}/repository"
    backup = ResticBackup(node, target, env=site.administrator)
    refused = backup.attempt_set_up()
    assert refused.returncode == 1 and "authorized_keys" in refused.stdout, refused.stdout
    site.keys.write_text(site.keys.read_text() + refused.stdout.splitlines()[-1] + "\n")
    return backup


def copy_at(backup, days):
    line = backup.node.cluster.command_line(NODE, "backup", "run", *backup.state)
    run("faketime", "-m", "--exclude-monotonic", f"+{days} days", *line)


@pytest.mark.parametrize(
    ("kind", "old_system", "new_system"),
    [("directory", "btrfs", "xfs"), ("s3", "btrfs", "btrfs"), ("sftp", "xfs", "btrfs"), ("rest", "xfs", "xfs")],
)
def test_a_new_cluster_gets_everything(new_loop_node, exits, tmp_path, kind, old_system, new_system):
    old = new_loop_node(old_system).create_with_share(*IN_SUBVOLUME)
    backup = {
        "directory": lambda: ResticBackup(old),
        "s3": lambda: with_server(old, start_s3(exits, old.directory)),
        "rest": lambda: with_server(old, start_append_only_rest(exits, old.directory)),
        "sftp": lambda: by_sftp(old, OtherSite(old.program, tmp_path, exits, 300 << 20)),
    }[kind]()
    said = backup.set_up()
    assert ("The target refuses deletions" in said) == (kind == "rest")
    assert ("does not refuse deletions" in said) == (kind != "rest")
    assert ("read while clients write" in said) == (old_system == "xfs")
    old.command("share", "add", "whole", "--path", "")
    old.command("acl", "set", "whole", "--full", "Everyone")
    create_tree(old.client())
    old.command("acl", "set", "data/tree/sub dir", "--read", "Administrators")
    with (old.volume / "data/thin").open("wb") as file:
        file.truncate(64 << 20)
    (old.volume / "data/late").touch()
    os.utime(old.volume / "data/late", (0, YEAR_2400))
    backup.copy()
    assert "last proved on" in (status := old.command("status")) and SECRET not in status

    new = new_loop_node(new_system).create()
    run("age-keygen", "-o", new.directory / "other.key")
    assert "does not open" in backup.restore(new, "--recovery-key", new.directory / "other.key").stdout
    from_the_safe = new.directory / "typed.key"
    from_the_safe.write_text(backup.recovery_key.read_text().replace("\n", " \r\n"), encoding="utf-8-sig")
    restored = backup.restore(new, "--recovery-key", from_the_safe)
    assert restored.returncode == 0, restored.stdout
    new.command("cluster", "import", new.directory / "settings.toml", "--yes")
    assert differences(describe_tree(old.client()), describe_tree(new.client())) == []
    assert new.command("acl", "show", "whole") == old.command("acl", "show", "whole")
    assert (new.volume / "data/thin").stat().st_blocks < 100
    assert (new.volume / "data/late").stat().st_mtime == YEAR_2400
    assert (new.volume / "data/tree/new").stat().st_nlink == 2
    if new_system == "btrfs":
        assert str(100 << 20) in run("btrfs", "qgroup", "show", "--raw", "-r", new.volume)
    if kind != "sftp":
        successor = ResticBackup(new, backup.target, *backup.access)
        successor.recovery_key = from_the_safe
        successor.set_up()
        assert successor.copy()[0] < 200_000 and len(successor.copies()) == 2


def test_restic_itself_opens_a_copy_that_has_no_secret(exits, backup):
    backup = with_server(backup.node, start_append_only_rest(exits, backup.node.directory))
    backup.set_up()
    create_tree(backup.node.client())
    backup.copy()
    files = json.loads(backup.restic("snapshots", "--json", "--host", "holdfast"))[0]["id"]
    listing = backup.restic("ls", files).splitlines()
    assert "/data/tree/old" in listing and not [line for line in listing if line.startswith("/.holdfast/")]
    places = [backup.node.cluster.data_directory(NODE), backup.node.log, backup.state[1]]
    assert subprocess.run(["grep", "-rqF", "--devices=skip", SECRET, *places]).returncode == 1


def test_retention_counts_days_with_a_copy(backup):
    backup.set_up("--keep-days", "3")
    backup.set_up()
    for days in (4000, 0, 0, 1, 2):
        copy_at(backup, days)
    names = [copy["name"] for copy in backup.copies()]
    assert len(names) == 4 and names == sorted(names)
    assert len(json.loads(backup.restic("snapshots", "--json"))) == 8


def test_only_a_trusted_host_prunes_a_target_that_refuses_deletions(exits, backup):
    node = backup.node
    backup = with_server(node, start_append_only_rest(exits, node.directory))
    backup.set_up("--keep-days", "1")
    for days in range(4):
        copy_at(backup, days)
    first = backup.copies()[0]["name"]
    key = ("--recovery-key", backup.recovery_key, "--yes", *backup.state)
    attack = subprocess.run(
        list(map(str, [node.program, "backup", "delete", backup.target, first, *backup.access, *key]))
    )
    assert attack.returncode == 1 and len(backup.copies()) == 4
    run(node.program, "backup", "prune", backup.repository, "--keep-days", "1", *key)
    assert first not in [copy["name"] for copy in backup.copies()] and len(backup.copies()) == 3


def test_an_interrupted_first_copy_resumes_within_its_rate(new_loop_node):
    node = new_loop_node("xfs").create_with_share("--path", "data", "--create-directory")
    backup = ResticBackup(node)
    backup.set_up("--limit-rate", "16MiB")
    (node.volume / "data/large").write_bytes(os.urandom(150 << 20))
    started = time.monotonic()
    with node.cluster.spawn(NODE, "backup", "run", *backup.state) as running:
        until("four packs have arrived", lambda: len(list(backup.repository.glob("data/*/" + "?" * 64))) >= 6)
        running.kill()
    assert time.monotonic() - started > 3
    assert backup.copies() == []
    assert backup.copy()[0] < 100 << 20


def test_a_repository_on_a_missing_disk_is_not_made_anew(backup):
    backup.set_up()
    backup.repository.rename(backup.node.directory / "unplugged")
    assert "mount that" in backup.attempt().stdout and not backup.repository.exists()
    assert "backup of volume 1 fails" in backup.findings()


def test_what_would_leak_or_fail_is_refused(backup):
    node = backup.node
    for target, cause in [(f"rest:http://jane:{SECRET}@127.0.0.1:1/", "--credentials"), (node.volume / "r", "itself")]:
        said = ResticBackup(node, target).attempt_set_up().stdout
        assert cause in said and SECRET not in said
    node.cluster.script("restic", "echo restic 0.16.5 compiled with go")
    options = ("--every", "1h", "--recovery-key", backup.recovery_key, "--yes", *backup.state)
    environment = os.environ | {"PATH": f"{node.directory}:{os.environ['PATH']}"}
    said = node.attempt("backup", "set", backup.target, *options, env=environment).stdout
    assert "0.17 or later" in said and "github.com/restic" in said


def test_the_lock_of_a_host_that_is_not_fenced_stays(exits, backup):
    backup.set_up("--keep-days", "3")
    for days in range(3):
        copy_at(backup, days)
    password = f"grep AGE-SECRET-KEY {backup.recovery_key}"
    line = ["restic", "--no-cache", "--repo", backup.repository, "--password-command", password, "backup", "--stdin"]
    as_other_host = ["unshare", "--uts", "sh", "-c", 'hostname other; exec "$@"', "-"]
    lost = spawn(exits, [*as_other_host, *line], stdin=subprocess.PIPE)
    until("the other host has its lock", lambda: list(backup.repository.glob("locks/" + "?" * 64)))
    lost.kill()
    copy_at(backup, 3)
    assert len(backup.copies()) == 4 and len(list(backup.repository.glob("locks/*"))) == 1
    for days in (4, 5):
        line = backup.node.cluster.command_line(NODE, "backup", "run", *backup.state)
        subprocess.run(["faketime", "-m", "--exclude-monotonic", f"+{days} days", *line])
    assert "locked by the host other" in backup.findings()
    backup.restic("unlock", "--remove-all")
    copy_at(backup, 5)
    assert len(backup.copies()) == 4
