"""`holdfast backup` between two btrfs images, through an sshd of its own on loopback."""

import contextlib
import json
import os
import shutil
import struct
import subprocess
import time

import pytest

from .backups import SiteBackup
from .file_changes import create_old_file, create_tree, describe_tree, differences, encrypt_tree
from .loop_node import NODE
from .other_site import OtherSite
from .processes import run
from .waiting import until

pytestmark = pytest.mark.root

SUBVOLUME = ("--path", "data", "--create-directory", "--size-limit", "900MiB")
VOLUME_BYTES = 2 << 30
ODD_PATH = "a b/$(x) 'y'"


@pytest.fixture
def backup(new_loop_node, program, tmp_path_factory, request):
    with contextlib.ExitStack() as exits:
        site = OtherSite(program, tmp_path_factory.mktemp("site"), exits, getattr(request, "param", VOLUME_BYTES))
        backup = SiteBackup(new_loop_node("btrfs", VOLUME_BYTES).create_with_share(*SUBVOLUME), site)
        backup.set_up()
        yield backup


def test_a_new_cluster_gets_all_files_users_and_limits(new_loop_node, backup):
    old = backup.node
    old.make_directory("plain")
    old.command("share", "add", "plain", "--path", "plain")
    old.command("share", "add", "odd", "--path", ODD_PATH, "--create-directory", "--size-limit", "50MiB")
    shares = ("data", "plain", "odd")
    for share in shares:
        create_tree(old.client(share))
    backup.copy()
    for share in shares:
        old.command("acl", "set", f"{share}/tree/sub dir", "--read", "Administrators")
        create_old_file(old.client(share), r"tree\later")
    old.command("snapshot", "create")
    backup.copy()
    assert not list(old.volume.glob(".holdfast-snapshots/*/.holdfast/backup/*-*/*")), "a snapshot has the backup's"
    newest = backup.site.copies_directory / backup.site.copies()[-1]
    assert b"jane" not in (newest / "settings.toml.age").read_bytes()
    assert "has the share" in backup.restore(old, "--without-settings").stdout

    new = new_loop_node("btrfs").create()
    run("age-keygen", "-o", new.directory / "other.key")
    assert "does not decrypt" in backup.restore(new, "--recovery-key", new.directory / "other.key").stdout
    restored = backup.restore(new, "--recovery-key", backup.recovery_key)
    assert restored.returncode == 0, restored.stdout
    assert "has files" in backup.restore(new, "--without-settings").stdout
    new.command("cluster", "import", new.directory / "settings.toml", "--yes")
    for share in shares:
        assert differences(describe_tree(old.client(share)), describe_tree(new.client(share))) == []
    limits = run("btrfs", "qgroup", "show", "--raw", "-r", new.volume)
    assert str(900 << 20) in limits and str(50 << 20) in limits
    assert not list(new.volume.glob(".holdfast/*/settings.json")) and not list(newest.glob("files/.holdfast/*/key"))


def test_the_recovery_key_changes_only_on_request(backup):
    node, file = backup.node, backup.recovery_key

    def set_again(*options):
        return node.attempt("backup", "set", backup.site.destination, "--every", "2h", *backup.state, *options)

    def opens_next_copy(key):
        backup.copy()
        settings = backup.site.copies_directory / backup.site.copies()[-1] / "settings.toml.age"
        return subprocess.run(["age", "--decrypt", "--identity", key, settings], capture_output=True).returncode == 0

    safe = file.rename(node.directory / "safe.key")
    fingerprint = run("age-keygen", "-y", safe).strip()
    repeated = set_again("--recovery-key", file)
    assert opens_next_copy(safe) and not file.exists()
    assert repeated.returncode == 0 and f"stays {fingerprint}" in repeated.stdout
    assert f"stays {fingerprint}" in set_again().stdout

    run("age-keygen", "-o", file)
    refused = set_again("--recovery-key", file)
    assert refused.returncode == 1 and "--replace-recovery-key" in refused.stdout
    assert opens_next_copy(safe)

    file.unlink()
    assert f"earlier key {fingerprint}" in set_again("--recovery-key", file, "--replace-recovery-key").stdout
    assert opens_next_copy(file)

    node.command("backup", "stop", *backup.state)
    assert "A new recovery key" in set_again("--recovery-key", node.directory / "third.key", "--yes").stdout


def crc32c(data):
    crc = 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


def stream_of(name, *commands):
    """A stream of `btrfs send`. Each command is its number, and its attributes by their numbers."""
    subvol = (1, {15: name.encode(), 1: os.urandom(16), 2: bytes(7) + b"\1"})
    stream = b"btrfs-stream\0" + struct.pack("<I", 1)
    for number, attributes in (subvol, *commands, (21, {})):
        body = b"".join(struct.pack("<HH", kind, len(value)) + value for kind, value in attributes.items())
        stream += (
            struct.pack("<IHI", len(body), number, crc32c(struct.pack("<IHI", len(body), number, 0) + body)) + body
        )
    return stream


def test_the_key_of_the_cluster_cannot_touch_a_copy(backup):
    create_tree(backup.node.client())
    backup.copy()
    (copy,) = backup.site.copies()
    top = backup.site.copies_directory
    victim = top / "victim"
    victim.write_text("stays")
    before = run("find", top / copy, "-printf", "%P %s %T@\n")
    mknod, symlink, rename, unlink = 5, 8, 9, 11
    path, path_to, link_target, inode, mode, device = 15, 16, 17, 3, 5, 8

    assert backup.request("receive 9-1", stream_of("9-1")).returncode == 0, "the streams of this test are wrong"
    for commands in [
        [(unlink, {path: b"../../../victim"})],
        [(rename, {path: f"../../../{copy}".encode(), path_to: b"stolen"})],
        [(symlink, {path: b"up", inode: bytes(8), link_target: bytes(top)}), (unlink, {path: b"up/victim"})],
        [(mknod, {path: b"disk", inode: bytes(8), mode: struct.pack("<Q", 0o60600), device: struct.pack("<Q", 0x7FF)})],
    ]:
        assert backup.request("receive 9-2", stream_of("9-2", *commands)).returncode == 1, commands
    for line in (f"rm {victim}", f"cat {victim}", f"receive ../{copy}", "list; id", ""):
        done = backup.request(line)
        assert done.returncode == 1 and not done.stdout, line

    link = stream_of("9-3", (symlink, {path: b"up", inode: bytes(8), link_target: bytes(top)}))
    assert backup.request("receive 9-3", link).returncode == 0
    manifest = json.loads((top / copy / "manifest.json").read_text()) | {"settings_bytes": 0}
    manifest["parts"] = [{"path": "", "name": "9-3"}, {"path": "up/planted", "name": "9-3"}]
    assert backup.request("commit", json.dumps(manifest).encode() + b"\n").returncode == 1

    assert victim.read_text() == "stays" and not (top / "planted").exists()
    assert backup.site.copies() == [copy] and run("find", top / copy, "-printf", "%P %s %T@\n") == before
    backup.copy()


def test_a_stream_that_ends_early_never_counts(backup):
    stream = stream_of("9-1", (3, {15: b"file", 3: bytes(8)}))
    for length in (0, 17, len(stream) - 20, len(stream) - 10):
        assert backup.request("receive 9-1", stream[:length]).returncode == 1, length
    assert b"9-1" not in backup.request("list").stdout
    manifest = {"version": 1, "cluster_name": "", "volume": 1, "taken_micros": 1, "node_user": 0, "node_group": 0}
    manifest |= {"settings_bytes": 0, "parts": [{"path": "", "name": "9-1"}]}
    assert backup.request("commit", json.dumps(manifest).encode() + b"\n").returncode == 1
    assert backup.site.copies() == []


@pytest.mark.parametrize("backup", [200 << 20], indirect=True)
def test_a_full_or_absent_target_is_reported_and_costs_no_snapshots(backup):
    node, site = backup.node, backup.site
    backup.copy()
    (node.volume / "data/large").write_bytes(os.urandom(250 << 20))
    for _ in range(3):
        failed = backup.attempt()
        assert failed.returncode == 1 and "No space left" in failed.stdout, failed.stdout
    (node.volume / "data/large").unlink()
    site.stop()
    assert "Connection refused" in backup.attempt().stdout
    assert len(backup.snapshots()) == 2 and len(site.copies()) == 1

    node.cluster.start_service(NODE, "maintenance", "maintenance", "serve", *backup.state)
    until("the status warns", lambda: "backup of volume 1 fails" in node.attempt("status", "--check").stdout)
    site.start()
    backup.set_up(every="2s")
    until("the schedule makes copies", lambda: len(site.copies()) >= 3)
    assert "the latest copy is of" in node.command("status")
    node.command("backup", "stop", *backup.state)
    until("the status forgets the backup", lambda: "backup " not in node.command("status"))
    assert not backup.snapshots()


def test_a_restoration_needs_no_logon_of_root_at_the_site(new_loop_node, backup):
    old, site = backup.node, backup.site
    create_tree(old.client())
    backup.copy()
    site.keys.write_text("".join(line for line in site.keys.read_text().splitlines(True) if "command=" in line))
    new = new_loop_node("btrfs").create()
    refused = backup.restore(new, "--recovery-key", backup.recovery_key)
    assert refused.returncode == 1 and "holdfast backup lend" in refused.stdout, refused.stdout
    site.lend(refused.stdout, "--for", "1s")
    time.sleep(1)
    assert "holdfast backup lend" in backup.restore(new, "--recovery-key", backup.recovery_key).stdout
    site.lend(refused.stdout)
    assert backup.restore(new, "--recovery-key", backup.recovery_key).returncode == 0
    new.command("cluster", "import", new.directory / "settings.toml", "--yes")
    assert differences(describe_tree(old.client()), describe_tree(new.client())) == []
    assert backup.request("holdfast backup read /", b'"copies"').returncode == 1


def test_a_linked_list_of_keys_stays_a_link(backup):
    site = backup.site
    shared = site.keys.rename(site.directory / "shared_keys")
    site.keys.symlink_to(shared)
    backup.set_up()
    assert site.keys.is_symlink() and "backup receive" in shared.read_text()


def test_a_changed_host_key_is_explained_and_can_be_confirmed(backup):
    site = backup.site
    site.stop()
    (site.directory / "host").unlink()
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", site.directory / "host")
    site.start()
    assert "confirm its key by `holdfast backup set`" in backup.attempt().stdout
    backup.set_up()
    backup.copy()


def test_a_trimmed_mebibyte_of_a_thin_disk_costs_no_more(backup):
    disk = backup.node.volume / "data/disk"
    with disk.open("wb") as file:
        file.write(os.urandom(4 << 20))
        file.truncate(800 << 20)
    backup.copy()
    run("fallocate", "--punch-hole", "--offset", "3MiB", "--length", "1MiB", disk)
    assert backup.copy()[0] < 1 << 20
    # Kernels before 6.17 send the zeros of a hole as they send these.
    with disk.open("ab") as file:
        file.write(bytes(20 << 20))
    assert backup.copy()[0] < 1 << 20
    copied = backup.site.copies_directory / backup.site.copies()[-1] / "files/data/disk"
    run("cmp", disk, copied)
    assert copied.stat().st_blocks * 512 < 4 << 20


def test_copies_are_ordered_by_arrival_and_can_be_deleted(backup):
    site = backup.site
    backup.copy()
    (site.copies_directory / site.copies()[0]).rename(site.copies_directory / "2099-01-01_00.00.00")
    (backup.node.volume / "data/new").write_bytes(os.urandom(1 << 20))
    backup.copy()
    first, second = backup.copies()
    assert first["name"] == "2099-01-01_00.00.00"
    assert second["size_bytes"] == 1 << 20 and second["added_bytes"] > 1 << 20
    for copy in (second, first):
        run(site.program, "backup", "delete", site.copies_directory, copy["name"], "--yes")
    assert site.copies() == [] and not list((site.copies_directory / "parts").iterdir())
    backup.copy()


def test_the_node_user_cannot_choose_the_target(backup):
    settings = backup.settings
    assert settings.stat().st_mode & 0o077 == 0
    os.chown(settings, 4711, 4711)
    assert "open to other users" in backup.attempt().stdout
    # The directory of release 0.5.0 belongs to the node's user.
    for name in ("settings.json", "key", "known_hosts"):
        shutil.copy(settings / name, backup.directory)
    shutil.rmtree(settings)
    assert "has no backup" in backup.attempt().stdout
    assert "backup of volume 1 fails" in backup.findings()


def test_a_folder_is_restored_into_the_running_cluster(backup):
    node, client = backup.node, backup.node.client()
    create_tree(client)
    expected = describe_tree(client)
    backup.copy()
    restore = ("restore", "data", "tree", "--backup", "latest", "--yes", *backup.state)
    encrypt_tree(client, expected)
    backup.site.lend(node.attempt(*restore).stdout.split("--key ")[1].split()[0])
    node.command(*restore)
    assert differences(expected, describe_tree(client)) == []
