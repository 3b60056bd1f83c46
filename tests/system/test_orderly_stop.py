"""Nodes that are stopped on purpose log no error."""

import pytest

from .cluster import NODES
from .waiting import PATIENCE_SECONDS


@pytest.mark.parametrize("arbiter", [None, 3], ids=["servers", "arbiter"])
def test_an_orderly_stop_logs_no_error(cluster, arbiter):
    def stop(nodes):
        logs = {node: cluster.log(node) for node in nodes}
        starts = {node: log.stat().st_size for node, log in logs.items()}
        for node in nodes:
            cluster.processes[node].terminate()
        for node, log in logs.items():
            assert cluster.processes[node].wait(PATIENCE_SECONDS) == 0
            lines = log.read_bytes()[starts[node] :].decode().splitlines()
            errors.extend(line for line in lines if " ERROR " in line)

    errors = []
    cluster.create(arbiter=arbiter)
    for nodes in [(1,), (2,), (3,), NODES, NODES, NODES]:
        cluster.restart_ended_nodes()
        cluster.await_verdict(NODES, "OK")
        stop(nodes)
    assert not errors, "\n".join(errors)
