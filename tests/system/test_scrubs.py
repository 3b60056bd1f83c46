"""Scrubs of a real btrfs: what they find, what `status` keeps of it, and their schedule.

The repair of a standby needs real DRBD, and is tested on the hosts that boot.
"""

import contextlib
import fcntl
import mmap
import os
import subprocess
import time
from collections.abc import Iterator

import pytest

from .cluster import Cluster
from .fake_drbd import FakeDrbdHost, start_sole_server
from .waiting import wait_until

pytestmark = [pytest.mark.root, pytest.mark.slow]

# The service reports twice a second, and a scrub of the small volume takes about one.
REPORT_SECONDS = 30
MARK = "a text that is on the disk only where the test has put it"


class Server:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.state = cluster.directory / "maintenance"
        start_sole_server(cluster)

    def start_service(self) -> subprocess.Popen:
        return self.cluster.start_service(1, "maintenance", "maintenance", "serve", "--state-directory", self.state)

    def on_volume(self, script: str) -> None:
        self.cluster.hosts.shell(f"cd {self.cluster.volume}; {script}; sync --file-system .")

    def scrub(self, clock_offset: str = "") -> str:
        words = self.cluster.command_line(1, "volume", "scrub", "1", "--state-directory", self.state)
        clock = ["faketime", "--exclude-monotonic", "-f", clock_offset] if clock_offset else []
        words[len(self.cluster.hosts.prefix) : len(self.cluster.hosts.prefix)] = clock
        return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout

    def damage(self, text: str) -> None:
        """Changes the last occurrence of the text on the disk."""
        with self.cluster.hosts.image.open("r+b") as file, mmap.mmap(file.fileno(), 0) as content:
            offset = content.rfind(text.encode())
            assert offset >= 0
            content[offset] ^= 1
            content.flush()

    def findings(self) -> str:
        return "; ".join(self.cluster.status(1)["findings"])

    def await_finding(self, text: str, is_present: bool = True) -> None:
        what = f"`status` {'says' if is_present else 'no longer says'}: {text}"
        wait_until(what, lambda: (text in self.findings()) == is_present, REPORT_SECONDS, 0.5)

    def has_recent_scrub(self) -> bool:
        report = self.cluster.status(1)["nodes"][0]["maintenance"]
        return any(abs(scrub["finished"] / 1e6 - time.time()) < 3600 for scrub in (report or {}).get("scrubs", []))

    @contextlib.contextmanager
    def stuck_scrub(self) -> Iterator[None]:
        with (self.state / "scrub.lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield


@pytest.fixture
def server(new_cluster) -> Server:
    return Server(new_cluster(nodes=(1,), hosts=FakeDrbdHost))


def test_space_that_is_only_allocated_does_not_switch_the_comparison_off(server):
    server.on_volume("fallocate --length 1M allocated; mkdir raw; chattr +C raw; fallocate --length 1M raw/unwritten")
    assert "the copies are equal" in server.scrub()


def test_data_without_checksums_is_named_and_warned_of_as_long_as_a_snapshot_has_it(server):
    server.start_service()
    # The other files make the search take several calls.
    server.on_volume("""btrfs --quiet subvolume create share; cd share; seq 2000 | xargs touch; fallocate -l 1M 1
        mkdir raw; chattr +C raw; head --bytes 1M /dev/urandom >raw/disk""")
    output = server.scrub()
    server.await_finding("the copies of volume 1 were not compared")
    assert f"some files have no checksums, such as {server.cluster.volume}/share/raw/disk" in output
    server.on_volume("btrfs --quiet subvolume snapshot -r share earlier; rm share/raw/disk")
    assert f"{server.cluster.volume}/earlier/raw/disk" in server.scrub()
    server.on_volume("btrfs --quiet subvolume delete earlier")
    assert "the copies are equal" in server.scrub()
    server.await_finding("not compared", is_present=False)


def test_damage_is_reported_until_it_is_repaired_even_if_a_scrub_fails(server):
    server.start_service()
    server.on_volume(f"(echo {MARK}; head --bytes 64K /dev/zero) >precious")
    server.damage(MARK)
    assert "DAMAGED blocks: 1" in server.scrub()
    server.cluster.hosts.shell("cp /usr/bin/false /usr/local/sbin/btrfs")
    assert "FAILED" in server.scrub()
    server.await_finding("the scrub of volume 1 fails")
    assert "volume 1 is damaged on node 1" in server.findings()
    server.on_volume("rm /usr/local/sbin/btrfs precious")
    assert "the copies are equal" in server.scrub()
    server.await_finding("volume 1 is damaged", is_present=False)


def test_an_error_that_btrfs_has_corrected_is_reported(server):
    """btrfs keeps its metadata twice. A subvolume of its own keeps the node's writes from replacing the block."""
    server.start_service()
    server.on_volume(f"btrfs --quiet subvolume create quiet; echo {MARK} >quiet/inline")
    server.damage(MARK)
    assert "corrected errors" in server.scrub()
    server.await_finding("errors of volume 1 were corrected on node 1")
    assert "corrected errors" not in server.scrub()
    server.await_finding("corrected", is_present=False)


def test_a_record_from_the_future_makes_a_scrub_due_which_replaces_it(server):
    assert "all checksums are right" in server.scrub("+3650d")
    server.start_service()
    wait_until("the service scrubs", server.has_recent_scrub, REPORT_SECONDS)
    assert "scrub" not in server.findings()


def test_a_first_start_in_the_future_makes_a_scrub_due(server):
    server.state.mkdir()
    (server.state / "scrub.lock").touch()
    os.utime(server.state / "scrub.lock", (2 * time.time(),) * 2)
    server.start_service()
    wait_until("the service scrubs", server.has_recent_scrub, REPORT_SECONDS)


@pytest.mark.parametrize("clock_offset", ["-61d", "+3650d"])
def test_an_overdue_scrub_is_a_warning(server, clock_offset):
    assert "all checksums are right" in server.scrub(clock_offset)
    with server.stuck_scrub():
        server.start_service()
        server.await_finding("the scrub of volume 1 is overdue")
    assert "all checksums are right" in server.scrub()
    server.await_finding("overdue", is_present=False)
