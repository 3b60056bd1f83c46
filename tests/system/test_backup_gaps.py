"""What either kind of backup cannot copy, or finds damaged, is named until its remedy is carried out."""

import contextlib
import os
import stat

import pytest

from .backups import ResticBackup, SiteBackup
from .file_changes import create_tree, describe_tree, differences
from .loop_node import IN_SUBVOLUME, NODE
from .other_site import OtherSite
from .processes import run
from .waiting import until

pytestmark = [pytest.mark.root, pytest.mark.slow]

LONG = "n" * 250


@pytest.fixture(params=["send", "restic"])
def backup(new_loop_node, program, tmp_path_factory, request):
    node = new_loop_node("btrfs").create_with_share(*IN_SUBVOLUME)
    with contextlib.ExitStack() as exits:
        if request.param == "send":
            backup = SiteBackup(node, OtherSite(program, tmp_path_factory.mktemp("site"), exits, 300 << 20))
        else:
            backup = ResticBackup(node)
        backup.set_up()
        create_tree(node.client())
        yield backup


def rot(image, mount, content):
    """Changes the block of the image that begins with `content`, behind the back of its file system."""
    run("sync", "--file-system", mount)
    offset = image.read_bytes().index(content[:4096])
    with image.open("r+b") as disk:
        disk.seek(offset)
        disk.write(bytes(4096))
        os.fsync(disk.fileno())


def write_uncached(path, content):
    with path.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def test_all_else_is_copied_and_the_rest_is_named(new_loop_node, backup):
    node, data = backup.node, backup.node.volume / "data"
    (data / "/".join(["a", "b", "c", *[LONG] * 14])).mkdir(parents=True)
    backup.copy()
    # Only the renames make the paths below them too long.
    for short in ("a/b/c", "a/b", "a"):
        (data / short).rename((data / short).with_name(LONG))
    os.mknod(data / "de$vice *", stat.S_IFCHR, os.makedev(1, 3))
    (data / "de$vice 2").write_text("is no match")
    write_uncached(data / "rotten", content := os.urandom(1 << 20))
    rot(node.image, node.volume, content)
    (data / "mounted").mkdir()
    run("mount", "-t", "tmpfs", "none", data / "mounted")
    expected = {"data/de$vice *": "device", "data/rotten": "unreadable", "data/mounted": "mount"}
    expected["/".join(["data", *[LONG] * 16])] = "path-too-long"
    try:
        for _ in range(2):
            done = backup.attempt("--prove")
            assert done.returncode == 0 and "lacks 4 items" in done.stdout, done.stdout
            assert backup.missing() == expected
    finally:
        run("umount", data / "mounted")
    assert "the backup of volume 1 lacks /data/" in backup.findings()
    assert [copy["missing"] for copy in backup.copies()] == [0, 4, 4]

    new = new_loop_node("btrfs").create()
    restored = backup.restore(new, "--recovery-key", backup.recovery_key)
    assert restored.returncode == 0 and "/data/rotten cannot be read" in restored.stdout, restored.stdout
    new.command("cluster", "import", new.directory / "settings.toml", "--yes")
    assert differences(describe_tree(node.client()), describe_tree(new.client())) == []
    assert (new.volume / "data/de$vice 2").exists()

    (data / LONG / LONG).rename(data / LONG / "b")
    (data / LONG).rename(data / "a")
    for name in ("de$vice *", "rotten"):
        (data / name).unlink()
    backup.copy()
    assert backup.missing() == {} and "backup" not in backup.findings()


def test_a_proof_finds_damage_at_the_target_until_a_full_copy(backup):
    file = backup.node.volume / "data/file"
    write_uncached(file, content := os.urandom(3 << 20))
    backup.copy()
    assert "last proved on" in backup.node.command("status")
    if isinstance(backup, SiteBackup):
        rot(backup.site.directory / "image", backup.site.disk, content)
    else:
        pack = max(backup.repository.glob("data/*/*"), key=lambda path: path.stat().st_size)
        with pack.open("r+b") as opened:
            opened.seek(1 << 20)
            opened.write(bytes(4096))
    backup.copy()
    assert backup.attempt("--prove").returncode == 1
    assert "the backup of volume 1 is damaged" in backup.findings()
    file.rename(file.with_name("renamed"))
    assert "is damaged" in backup.attempt().stdout
    backup.copy("--full")
    assert "backup" not in backup.findings()
    backup.copy("--prove")


def test_a_copy_from_the_future_makes_the_next_one_due(backup):
    node = backup.node
    line = node.cluster.command_line(NODE, "backup", "run", *backup.state)
    run("faketime", "-m", "--exclude-monotonic", "+400 days", *line)
    node.cluster.start_service(NODE, "maintenance", "maintenance", "serve", *backup.state)
    until("the schedule makes a copy", lambda: len(backup.copies()) == 2)


def test_the_backup_stays_in_the_status_without_its_service(backup):
    backup.copy()
    backup.node.cluster.stop(NODE)
    backup.node.start()
    assert "the latest copy is of" in backup.node.command("status")
