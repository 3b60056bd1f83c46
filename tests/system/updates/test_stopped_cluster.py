"""All nodes of an earlier release are stopped, updated and started."""

import signal

import pytest

from ..waiting import PATIENCE_SECONDS, until
from .old_cluster import OLD_RELEASES, OldCluster

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("release", OLD_RELEASES)]


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL], ids=["stopped", "killed"])
def test_the_nodes_serve_all_data_once_the_last_one_is_updated(cluster, release, how):
    old = OldCluster(cluster, release)
    old.stop_all(how)
    volume = old.volume_content()
    old.start(3, old.new)
    old.expect_waiting(3, [1, 2])
    old.start(1, old.new)
    old.expect_waiting(1, [2])
    old.expect_waiting(3, [2])
    assert old.volume_content() == volume

    old.start(2, old.new)
    old.expect_updated(1, 2, 3)
    old.expect_all_data(2)

    cluster.stop(3)
    old.start(3, old.old)
    assert cluster.processes[3].wait(PATIENCE_SECONDS) != 0, "the older program is turned away"
    old.start(3, old.new)
    old.expect_updated(3)


def test_a_member_that_never_returns_is_removed(cluster, release):
    old = OldCluster(cluster, release)
    # No other node is left to take over from the member.
    for node in (3, 1, 2):
        cluster.stop(node)
    old.start(1, old.new)
    old.start(2, old.new)
    old.expect_waiting(1, [3])

    cluster.administer(1, "node", "remove", 3)
    old.expect_updated(1, 2)
    old.expect_all_data(1)


def test_a_member_that_cannot_be_fenced_is_removed_once_it_is_confirmed_off(cluster, release):
    fence = cluster.script("fence", 'test "$HOLDFAST_NODE" != 3')
    old = OldCluster(cluster, release, settings=f'[fence]\ncommand = ["{fence}"]\nuse = "command"')
    cluster.client(3).open("left open.dat")
    old.stop_all(signal.SIGKILL)
    old.start(1, old.new)
    old.start(2, old.new)
    old.expect_waiting(2, [3])

    def asks_for_confirmation() -> bool:
        removal = cluster.run(2, "node", "remove", 3, "--wait", 1)
        assert removal.returncode != 0
        return "holdfast node fence 3 --yes --confirm-off" in removal.stderr

    until("the removal asks for a confirmation", asks_for_confirmation)
    old.expect_waiting(2, [3])
    confirmation = ("node", "fence", 3, "--yes", "--confirm-off")
    until("the confirmation is accepted", lambda: cluster.run(2, *confirmation).returncode == 0)
    cluster.administer(2, "node", "remove", 3)
    old.expect_updated(1, 2)
    old.expect_all_data(1)


def test_the_only_survivor_is_recovered(cluster, release):
    old = OldCluster(cluster, release)
    old.stop_all(signal.SIGKILL)
    cluster.programs[1] = old.new
    cluster.administer(1, "cluster", "recover", "--yes")
    old.start(1, old.new)
    old.expect_updated(1)
    old.expect_all_data(1)
