"""Snapshots, shadow copies and backups of a volume whose shares and home directories are subvolumes of btrfs."""

import concurrent.futures
import contextlib
import itertools
import json
import os
import subprocess
import threading
import time

import pytest

from .backups import ResticBackup, SiteBackup
from .loop_node import NODE
from .other_site import OtherSite
from .processes import run
from .restores import contents
from .share_clients import PASSWORD, USER

pytestmark = pytest.mark.root

HOMES = ("--path", "data", "--create-directory", "--home-directories", "--home-limit", "20MiB")


@pytest.fixture
def new_site(program, tmp_path_factory):
    with contextlib.ExitStack() as exits:
        yield lambda image_bytes: OtherSite(program, tmp_path_factory.mktemp("site"), exits, image_bytes)


def create_homes(node, count, files=1):
    """As a node leaves them: each is a subvolume with a staging directory and a quota."""
    run("btrfs", "quota", "enable", node.volume)
    homes = [node.volume / f"data/user{number}" for number in range(count)]
    for home in homes:
        run("btrfs", "subvolume", "create", home)
        run("btrfs", "qgroup", "limit", "20M", home)
        (home / ".holdfast/staging-1").mkdir(parents=True)
        (home / "documents").mkdir()
        for number in range(files):
            (home / f"documents/{number}").write_bytes(bytes(4096))
    return homes


def copy_counting_connections(backup):
    def connections():
        return (backup.site.directory / "sshd.log").read_text().count("Accepted publickey")

    before = connections()
    backup.copy()
    return connections() - before


@contextlib.contextmanager
def counting_in(*files):
    """Writes each number to all files in their order, so at any moment none is ahead of the first, or two behind."""
    done = threading.Event()

    def count():
        descriptors = [os.open(file, os.O_WRONLY | os.O_CREAT) for file in files]
        for number in itertools.takewhile(lambda _: not done.wait(0.001), itertools.count()):
            for descriptor in descriptors:
                os.pwrite(descriptor, b"%09d" % number, 0)
                os.fsync(descriptor)
        for descriptor in descriptors:
            os.close(descriptor)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        counter = pool.submit(count)
        try:
            yield
        finally:
            done.set()
    counter.result()


def shadow_copy(node, *shares):
    """The snapshot of a new set. None if the commit is refused."""
    before = set(node.volume.glob(".holdfast-snapshots/*"))
    server = ["rpcclient", node.cluster.hosts.address(NODE), "-p", str(node.port), "-U", f"{USER}%{PASSWORD}"]
    command = f"fss_create_expose backup ro {' '.join(shares)}"
    output = subprocess.run(
        [*server, "-c", command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ).stdout
    if "exposed as a snapshot" not in output:
        assert "cannot copy at one moment" in node.log.read_text(), output
        return None
    (snapshot,) = set(node.volume.glob(".holdfast-snapshots/*")) - before
    return snapshot


def test_a_shadow_copy_set_is_of_one_moment_or_is_refused(new_loop_node):
    node = new_loop_node("btrfs").create_with_share("--path", "data", "--create-directory", "--size-limit", "50MiB")
    node.command("share", "add", "logs", "--path", "logs", "--create-directory", "--size-limit", "50MiB")
    node.command("privilege", "grant", USER, "backup-operator")
    files = ("data/counter", "logs/counter")
    for file in files:
        (node.volume / file).write_text("0")
    for busy in files:
        with counting_in(node.volume / busy):
            snapshot = shadow_copy(node, "data", "logs")
        assert snapshot and all((snapshot / file).is_file() for file in files), "one busy subvolume is no obstacle"
    with counting_in(*(node.volume / file for file in files)):
        snapshot = shadow_copy(node, "data", "logs")
    if snapshot:
        first, second = (int((snapshot / file).read_text()) for file in files)
        assert first - second in (0, 1)


@pytest.mark.slow
def test_only_changed_subvolumes_are_sent_also_after_a_power_cut(new_loop_node, new_site):
    node = new_loop_node("btrfs").create_with_share(*HOMES)
    homes = create_homes(node, 8)
    backup = SiteBackup(node, new_site(300 << 20))
    backup.set_up()
    backup.copy()
    unchanged = copy_counting_connections(backup)
    assert unchanged < len(homes)

    # After the cut, btrfs has this write only from its log.
    run("sync", "-f", node.volume)
    with (homes[3] / "documents/0").open("r+b", buffering=0) as file:
        file.write(b"changed")
        os.fsync(file.fileno())
    node.cluster.kill(NODE)
    node.cut_power()
    node.start()
    assert copy_counting_connections(backup) == unchanged + 1
    newest = backup.site.copies_directory / backup.site.copies()[-1] / "files/data"
    assert [(newest / home.name / "documents/0").read_bytes()[:7] == b"changed" for home in homes] == [
        home == homes[3] for home in homes
    ]
    assert [row["origin"] for row in json.loads(node.command("snapshot", "list", "--json"))] == ["backup"]

    new = new_loop_node("btrfs").create()
    restored = backup.restore(new, "--without-settings")
    assert restored.returncode == 0, restored.stdout
    assert contents(new.volume / "data") == contents(node.volume / "data")
    assert all((new.volume / "data" / home.name).stat().st_ino == 256 for home in homes)


def seconds_of(work):
    start = time.monotonic()
    work()
    return round(time.monotonic() - start, 1)


@pytest.mark.slow
def test_200_homes_with_50_snapshots(new_loop_node, new_site):
    """Prints the figures of docs/measurements.md."""
    node = new_loop_node("btrfs", 4 << 30).create_with_share(*HOMES)
    homes = create_homes(node, 200, files=10)
    snapshots = [seconds_of(lambda: node.command("snapshot", "create")) for _ in range(50)]
    figures = {"first snapshot": snapshots[0], "last snapshot": snapshots[-1]}
    assert "INCOMPLETE" not in node.command("snapshot", "list")
    assert len(list(node.volume.glob(f".holdfast-snapshots/*/data/{homes[-1].name}/documents/9"))) == len(snapshots)

    restic = ResticBackup(node)
    restic.set_up()
    restic.copy()
    figures["restic"] = seconds_of(restic.copy)
    node.command("backup", "stop", *restic.state)
    restic.recovery_key.unlink()
    site = SiteBackup(node, new_site(2 << 30))
    site.set_up()
    figures["first btrfs send"] = seconds_of(site.copy)
    connections = []
    figures["btrfs send"] = seconds_of(lambda: connections.append(copy_counting_connections(site)))
    oldest = json.loads(node.command("snapshot", "list", "--json"))[0]["name"]
    figures["deletion"] = seconds_of(lambda: node.command("snapshot", "delete", oldest, "--yes"))
    print(figures)
    assert connections[0] < 10
