"""Snapshots at size limits, on full volumes and beside foreign subvolumes, and the lists of what takes the space.

The node is not root, as in the package: btrfs allows it much less.
"""

import contextlib
import errno
import json
import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from .backups import SiteBackup
from .file_changes import DISPOSITION, PLAIN, open_file, set_info
from .loop_node import IN_DIRECTORY, IN_SUBVOLUME, NODE, LoopNode
from .other_site import OtherSite
from .processes import run
from .waiting import until, wait_until

pytestmark = pytest.mark.root

NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--pdeathsig", "KILL")
MIB = 1 << 20
HOUR, DAY = 3600, 86_400
PLACEHOLDER_INODE = 2


class UnprivilegedNode(LoopNode):
    """Has the mount options of a moving volume, and a wall clock that the test can set."""

    def __init__(self, cluster, image_bytes=300 * MIB):
        super().__init__(cluster, "btrfs", image_bytes)
        # The node's user may be unable to reach the build directory.
        self.program = cluster.programs[NODE] = Path(shutil.copy(self.program, self.directory))
        self.clock = self.directory / "clock"
        self.environment = ()

    def mount(self):
        run("mount", "-o", "loop,user_subvol_rm_allowed", self.image, self.volume)

    def start(self):
        run("chown", "-R", NOBODY, self.cluster.data_directory(NODE), self.config)
        os.chown(self.volume, NOBODY, NOBODY)
        self.cluster.start(NODE, wrapper=(*AS_NOBODY, "env", *self.environment))
        until("the node serves", lambda: ", serving," in self.attempt("status").stdout)

    def shift_clock(self, seconds):
        """The first call must precede the start."""
        (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
        self.environment = (f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={self.clock}")
        self.environment += ("FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1")
        self.clock.with_suffix(".new").write_text(f"{seconds:+}\n")
        self.clock.with_suffix(".new").replace(self.clock)

    def store(self, path, mebibytes):
        file = self.volume / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(os.urandom(mebibytes * MIB))
        os.chown(file, NOBODY, NOBODY)
        self.commit()

    def commit(self):
        run("btrfs", "filesystem", "sync", self.volume)

    def listed(self, noun, *options):
        return json.loads(self.command(noun, "list", "--json", *options))

    def snapshot(self, *options):
        """The name, and the path on this host."""
        name = self.command("snapshot", "create", *options).strip()
        return name, self.volume / next(row["path"] for row in self.listed("snapshot") if row["name"] == name)

    def delete(self, name):
        self.command("snapshot", "delete", name, "--yes")

    def findings(self):
        return self.attempt("status", "--check").stdout


@pytest.fixture
def new_node(new_cluster):
    return UnprivilegedNode(new_cluster(nodes=(NODE,)))


@pytest.fixture
def node(new_node):
    return new_node.create_with_share(*IN_SUBVOLUME)


def exceed_limit(node, share):
    node.command("share", "set", share, "--size-limit", "10MiB")
    node.commit()


def test_a_share_beyond_its_limit_has_snapshots_with_the_shares_in_it(node):
    node.command("share", "add", "inner", "--path", "data/inner", "--create-directory", "--size-limit", "50MiB")
    node.store("data/inner/file", 1)
    node.store("data/large", 20)
    exceed_limit(node, "data")
    name, snapshot = node.snapshot()
    assert (snapshot / "data/large").stat().st_size == 20 * MIB and (snapshot / "data/inner/file").exists()
    node.delete(name)
    assert list(snapshot.parent.iterdir()) == []


@pytest.mark.parametrize("has_old_directory", [False, True], ids=["new", "updated"])
def test_a_limit_of_the_whole_volume_does_not_stop_snapshots(new_node, has_old_directory):
    node = new_node.create_with_share("--size-limit", "100MiB")
    if has_old_directory:
        # Release 0.5.0 keeps its snapshots in an ordinary directory.
        old = node.volume / ".holdfast-snapshots/2020-01-01T000000Z"
        run(*AS_NOBODY, "mkdir", old.parent)
        run(*AS_NOBODY, "btrfs", "subvolume", "snapshot", "-r", node.volume, old)
    node.store("large", 20)
    first, _ = node.snapshot()
    exceed_limit(node, "data")
    second, snapshot = node.snapshot()
    assert (snapshot / "large").exists()
    node.delete(first)
    node.delete(second)
    assert list(snapshot.parent.iterdir()) == ([old] if has_old_directory else [])
    assert not has_old_directory or run("btrfs", "property", "get", "-ts", old, "ro") == "ro=true\n"


@contextlib.contextmanager
def until_full():
    with pytest.raises(OSError) as failure:
        yield
    assert failure.value.errno == errno.ENOSPC


def fill_metadata(directory):
    """Each attribute needs less room than any step of a snapshot. A commit gives some room back."""
    for _ in range(3):
        with until_full():
            while True:
                for file in directory.iterdir():
                    os.setxattr(file, f"user.{time.time_ns()}", bytes(3000))
        run("btrfs", "filesystem", "sync", directory)


def fill_data(node):
    """Returns the directory for `fill_metadata`."""
    attributes = node.volume / "attributes"
    attributes.mkdir()
    for number in range(200):
        (attributes / str(number)).touch()
    with until_full(), (node.volume / "large").open("wb", buffering=0) as large:
        while True:
            large.write(bytes(MIB))
    return attributes


def test_a_volume_without_room_for_data_or_metadata_takes_and_deletes_snapshots(node):
    old, _ = node.snapshot()
    attributes = fill_data(node)
    for _ in range(2):
        fill_metadata(attributes)
        new, snapshot = node.snapshot()
        assert (snapshot / "large").exists()
        fill_metadata(attributes)
        node.delete(old)
        assert list(snapshot.parent.iterdir()) == [snapshot]
        old = new


@pytest.fixture
def backup(node, tmp_path_factory):
    with contextlib.ExitStack() as exits:
        backup = SiteBackup(node, OtherSite(node.program, tmp_path_factory.mktemp("site"), exits, 2 << 30))
        backup.set_up()
        yield backup


@pytest.mark.slow
def test_a_share_beyond_its_limit_is_backed_up(node, backup):
    node.store("data/large", 20)
    exceed_limit(node, "data")
    for _ in range(3):
        backup.copy()
    assert len(backup.site.copies()) == 3 and backup.missing() == {}


@pytest.mark.slow
def test_a_full_volume_is_backed_up_and_the_advice_frees_its_space(node, backup):
    backup.copy()
    attributes = fill_data(node)
    for _ in range(2):
        fill_metadata(attributes)
        backup.copy()
    name, _ = node.snapshot()
    until("the volume is full", lambda: "volume 1 is full" in node.findings())
    advice = node.command("status")
    assert "holdfast snapshot delete" in advice and "holdfast backup release" in advice
    (node.volume / "large").unlink()
    assert [row["origin"] for row in node.listed("snapshot")] == ["manual", "backup"]
    node.delete(name)
    node.command("backup", "release", "--yes", *backup.state)
    assert node.listed("snapshot") == []
    until("the space returns", lambda: "full" not in node.findings())


def create_subvolume(path, owner=NOBODY):
    run("btrfs", "subvolume", "create", path)
    (path / "file").touch()
    os.chown(path, owner, owner)


def test_subvolumes_that_cannot_be_copied_are_named_and_all_others_are_taken(node):
    data = node.volume / "data"
    create_subvolume(data / "of-root", owner=0)
    create_subvolume(data / "read-only")
    run("btrfs", "property", "set", data / "read-only", "ro", "true")
    (node.volume / "closed").mkdir(mode=0o700)
    (node.volume / "closed/parent").mkdir()
    create_subvolume(node.volume / "closed/parent/hidden")
    # Renames make a path longer than any call accepts.
    deep = data.joinpath(*"d" * 20)
    run(*AS_NOBODY, "mkdir", "-p", deep)
    create_subvolume(deep / "far")
    for directory in [deep, *deep.parents][:20]:
        directory.rename(directory.with_name("d" * 250))
    # Root's own subvolumes are none of the clients' files.
    (node.volume / ".holdfast/private").mkdir(mode=0o700)
    create_subvolume(node.volume / ".holdfast/private/own", owner=0)

    created = node.attempt("snapshot", "create")
    assert created.returncode == 0 and "At /data/of-root: the node's user does not own" in created.stdout
    (row,) = node.listed("snapshot")
    reasons = {missing["path"]: missing["reason"] for missing in row["missing"]}
    assert sorted(reasons) == ["", "data", "data/of-root"] and row["missing_count"] == 3
    assert "may not read" in reasons[""] and "too long a path" in reasons["data"]
    assert "INCOMPLETE" in node.command("snapshot", "list")
    snapshot = node.volume / row["path"]
    assert (snapshot / "data/read-only/file").exists()
    assert (snapshot / "data/of-root").stat().st_ino == PLACEHOLDER_INODE
    assert "snapshots of volume 1 are incomplete" in node.findings() and "/data/of-root" in node.command("status")

    run("chown", NOBODY, data / "of-root", node.volume / "closed", node.volume / "closed/parent")
    directory = data
    for _ in range(20):
        directory = (directory / ("d" * 250)).rename(directory / "d")
    _, complete = node.snapshot()
    for path in ("data/of-root", "closed/parent/hidden", deep.relative_to(node.volume) / "far"):
        assert (complete / path / "file").exists()
    assert "incomplete" not in node.findings()
    node.delete(row["name"])


def test_a_client_does_not_see_a_missing_subvolume_as_an_empty_directory(new_node):
    node = new_node.create()
    node.cluster.add_share()
    create_subvolume(node.volume / "of-root", owner=0)
    node.store("file", 1)
    name, _ = node.snapshot()

    def listing(path):
        return subprocess.run(node.cluster.smbclient(NODE, f"ls {name}/{path}"), capture_output=True, text=True).stdout

    assert "file" in listing("*") and ".holdfast" not in listing("*")
    assert "NT_STATUS_ACCESS_DENIED" in listing("of-root/*")


def ready(node):
    return [row["name"] for row in node.listed("snapshot") if row["status"] == "ready"]


@pytest.mark.slow
def test_a_schedule_goes_on_after_its_clock_was_ahead_and_keeps_the_newest(new_node):
    start = HOUR // 4 - int(time.time()) % HOUR
    new_node.shift_clock(start)
    node = new_node.create_with_share()
    node.command("snapshot", "schedule", "--every", "1h", "--keep", "3")
    taken = []

    def new_snapshots():
        return [name for name in ready(node) if name not in taken]

    for hours in (0, 1, 9000, 0, 1):
        node.shift_clock(start + hours * HOUR)
        taken += wait_until(f"a snapshot at {hours} h", new_snapshots, 20, 0.2)
        assert ("dated in the future" in node.findings()) == (len(taken) == 4)
    until("the oldest are deleted", lambda: ready(node) == taken[-3:])


@pytest.mark.slow
def test_a_clock_that_jumps_ahead_does_not_empty_the_recycle_bin(new_node):
    new_node.shift_clock(0)
    node = new_node.create_with_share("--recycle-days", "30")
    open_file(node.client(), "file", **PLAIN).close()
    handle = open_file(node.client(), "file", **PLAIN)
    set_info(handle, DISPOSITION, b"\1")
    handle.close()
    (recycled,) = until("the file is in the bin", lambda: list(node.volume.glob(".holdfast-recycle/*/*/file")))
    node.shift_clock(400 * DAY)
    # The first pass over the bins begins a minute after the start.
    time.sleep(65)
    assert recycled.exists()


@pytest.mark.slow
def test_a_kept_snapshot_outlives_its_schedule_and_has_its_note(node):
    node.command("snapshot", "schedule", "--every", "1s", "--keep", "3")
    kept = until("a snapshot is taken", lambda: ready(node))[-1]
    node.command("snapshot", "set", kept, "--keep", "--note", "before the update")
    node.command("snapshot", "schedule", "--every", "1s", "--keep", "1")
    later = until("another is taken", lambda: ready(node)[-1] > kept and ready(node)[-1])
    until("the later one expires", lambda: later not in ready(node))
    assert ready(node)[0] == kept and "kept  before the update" in node.command("snapshot", "list")
    assert "--no-keep" in node.attempt("snapshot", "delete", kept, "--yes").stdout
    for note in ("two\nlines", "x" * 257):
        assert "one line of at most 256 bytes" in node.attempt("snapshot", "set", kept, "--note", note).stdout
    node.command("snapshot", "set", kept, "--no-keep")
    until("it expires", lambda: kept not in ready(node))
    node.command("snapshot", "unschedule", "--every", "1s")
    name, _ = node.snapshot("--keep", "--note", "Prüfung")
    assert [(row["note"], row["kept"]) for row in node.listed("snapshot") if row["name"] == name] == [("Prüfung", True)]


def mebibytes(rows, field):
    return [None if row[field] is None else round(row[field] / MIB) for row in rows]


@pytest.mark.parametrize("has_quotas", [True, False], ids=["quotas", "walks"])
def test_the_lists_show_what_takes_the_space(new_node, has_quotas):
    node = new_node.create_with_share(*(IN_SUBVOLUME if has_quotas else IN_DIRECTORY), "--recycle-days", "1")
    if has_quotas:
        run("btrfs", "quota", "rescan", "-w", node.volume)
    node.store("data/stays", 4)
    os.link(node.volume / "data/stays", node.volume / "data/second name")
    node.store("data/.holdfast-recycle/file", 2)
    node.store("data/goes", 8)
    name, _ = node.snapshot()
    (node.volume / "data/goes").unlink()
    node.store("data/backed up", 16)
    (node.volume / ".holdfast/backup").mkdir()
    source = node.volume / "data" if has_quotas else node.volume
    run("btrfs", "subvolume", "snapshot", "-r", source, node.volume / ".holdfast/backup/256-1700000000000000")
    (node.volume / "data/backed up").unlink()
    node.commit()

    assert mebibytes(node.listed("share"), "used_bytes") == ([6] if has_quotas else [None])
    assert mebibytes(node.listed("snapshot"), "frees_bytes") == ([8, 16] if has_quotas else [None, None])
    shares, snapshots = node.listed("share", "--measure"), node.listed("snapshot", "--measure")
    sizes = [mebibytes(shares, field) for field in ("used_bytes", "recycle_bin_bytes", "limit_bytes")]
    assert sizes == [[6], [2], [100 if has_quotas else None]]
    assert mebibytes(snapshots, "frees_bytes") == [8, 16] and snapshots[1]["origin"] == "backup"
    assert "backup release" in node.attempt("snapshot", "delete", snapshots[1]["name"], "--yes").stdout

    def is_freed(before):
        node.commit()
        return shutil.disk_usage(node.volume).used < before - 7 * MIB

    before = shutil.disk_usage(node.volume).used
    node.delete(name)
    until("the space returns", lambda: is_freed(before))
