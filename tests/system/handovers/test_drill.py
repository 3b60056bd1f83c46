"""`holdfast drill --planned` says whether connections move."""

import pytest

from ..cluster import NODES
from ..programs.floating_share import FloatingShare, Storage, SwitchWithoutHandovers

pytestmark = [pytest.mark.root, pytest.mark.slow]


def drill_from_other_host(share):
    return share.cluster.run(share.holder() % len(NODES) + 1, "drill", "--planned", "--yes")


@pytest.mark.parametrize("share", Storage, ids=lambda storage: storage.value, indirect=True)
def test_the_drill_passes_and_resumes_its_node(share):
    holder = share.holder()
    drill = drill_from_other_host(share)
    assert drill.returncode == 0 and "on the same connection" in drill.stdout, drill
    assert not share.cluster.status(holder)["withdrawn"]


def test_the_drill_fails_if_the_connection_is_lost(new_cluster):
    drill = drill_from_other_host(FloatingShare(new_cluster(hosts=SwitchWithoutHandovers), Storage.SHARED))
    assert drill.returncode == 1 and "FAILED: the client has lost its connection" in drill.stdout, drill


def test_the_drill_needs_a_floating_address_on_another_host(share):
    drill = share.cluster.run(share.holder(), "drill", "--planned", "--yes")
    assert drill.returncode == 2 and "only connections to a floating address move" in drill.stderr, drill
