"""The connections to the address of `dev` move at a planned stop, as those to a floating address do."""

import pytest

from ..share_clients import VOLATILE
from .control import dev_cluster


@pytest.mark.parametrize("options", [(), ("--moving-volume",)], ids=["shared", "moving"])
def test_an_open_that_cannot_be_reclaimed_outlasts_the_restart_of_its_node(program, tmp_path, options):
    with dev_cluster(program, tmp_path, *options) as cluster:
        client = cluster.new_client().connect(cluster.info["address"])
        handle = client.open("held", **VOLATILE)
        handle.write(0, b"before")
        cluster.post("faults/restart")
        assert handle.read(0, 6) == b"before"
        client.drop()
