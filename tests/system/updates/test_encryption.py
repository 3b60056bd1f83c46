"""A rolling update from release 0.5.0 turns encryption on under a client that keeps its file."""

import pytest

from .old_cluster import OldCluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("release", ["0.5"])
def test_sessions_are_encrypted_once_every_node_is_updated(cluster, release):
    old = OldCluster(cluster, release)

    def restart(node: int) -> None:
        cluster.stop(node)
        old.start(node, old.new)
        cluster.await_listening(node)
        old.write()

    restart(1)
    restart(2)
    assert not cluster.client(1).session.encrypt_data
    for node in (1, 3):
        words = ("cluster", "set", "--encryption", "marked-shares")
        cluster.programs[node] = old.new
        assert "older" in cluster.run(node, *words).stderr
    assert "once every node is updated" in cluster.administer(1, "cluster", "set", "--encryption", "per-share").stdout

    restart(3)
    old.expect_updated(*cluster.nodes)
    old.write()
    assert all(cluster.client(node).session.encrypt_data for node in cluster.nodes)
    restart(1)
    restart(2)
    assert old.writer.client.session.encrypt_data
    old.expect_all_data(3)
