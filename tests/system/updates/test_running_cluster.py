"""One node is updated while the others go on with an earlier release."""

import subprocess

import pytest

from ..processes import spawn
from ..waiting import PATIENCE_SECONDS, until, wait_until
from .old_cluster import OLD_RELEASES, SNAPSHOT_ENTRIES, OldCluster, program_of

pytestmark = pytest.mark.slow

# Release 0.1.0 makes a snapshot after 20,000 entries. Each open needs one, and each read of a file two.
OPEN_FILES = 2_500
READS = 9_000
PIECE_BYTES = 256 << 10


def with_updated_node(cluster, release: str) -> OldCluster:
    """Node 3 runs the program under test."""
    old = OldCluster(cluster, release)
    cluster.stop(3)
    old.start(3, old.new)
    old.expect_waiting(3, [1, 2])
    return old


def go_back(old: OldCluster) -> None:
    old.cluster.stop(3)
    old.start(3, old.old)
    old.cluster.await_listening(3)
    old.expect_all_data(3)


@pytest.mark.parametrize("release", OLD_RELEASES)
def test_the_node_only_votes_and_the_older_program_starts_there_again(cluster, release):
    old = with_updated_node(cluster, release)

    # Node 3 makes the quorum. It then has a longer log than node 1, which therefore has to elect it.
    cluster.stop(1)
    old.write()
    old.log_entries(2, 2 * SNAPSHOT_ENTRIES)
    cluster.kill(2)
    old.start(1, old.old)
    old.write()
    until("an older node leads", lambda: cluster.status(1)["leader"] == 1)
    assert "handing leadership over" in cluster.log(3).read_text()
    old.expect_waiting(3, [1, 2])

    old.start(2, old.old)
    go_back(old)


@pytest.mark.parametrize("release", ["0.1"])
def test_the_first_release_reads_a_snapshot_that_the_node_has_received(cluster, release):
    """Later releases store their snapshots as the program under test does."""
    old = OldCluster(cluster, release)
    cluster.stop(3)
    for number in range(OPEN_FILES):
        (cluster.volume / str(number)).touch()
    # Without commands on its command line, smbclient keeps its files open until its input ends.
    log = cluster.exits.enter_context(cluster.log(1, "smbclient").open("w"))
    holder = spawn(cluster.exits, cluster.smbclient(1, "")[:-2], stdin=subprocess.PIPE, stdout=log, stderr=log)
    commands = [f"open {number}" for number in range(OPEN_FILES)] + ["get plan.txt /dev/null"] * READS + ["mkdir done"]
    # smbclient takes a line from its buffer only while the pipe has more, so empty lines follow the commands.
    holder.stdin.write("\n".join(commands).encode() + b"\n" * (16 << 10))
    holder.stdin.flush()
    wait_until("smbclient has sent all requests", (cluster.volume / "done").exists, 5 * PATIENCE_SECONDS)
    old.start(3, old.new)
    old.expect_waiting(3, [1, 2])
    # Without node 2, an entry is committed only once node 3 has caught up.
    cluster.stop(2)
    old.log_entries(1, 2)
    pieces = cluster.data_directory(3).glob("*/values/*")
    assert PIECE_BYTES in {piece.stat().st_size for piece in pieces}, "no snapshot of several pieces has arrived"
    old.start(2, old.old)
    go_back(old)


@pytest.mark.parametrize("release", OLD_RELEASES)
def test_the_node_serves_once_the_others_run_the_previous_release(cluster, release):
    old = with_updated_node(cluster, release)
    for node in (1, 2):
        cluster.stop(node)
        old.start(node, program_of("0.5"))
        cluster.await_listening(node)
        old.write()
    cluster.await_listening(3)
    old.expect_all_data(3)
