"""Nodes that are stopped on purpose log no error."""

import pytest

from .three_nodes import NODES, PATIENCE_SECONDS, three_nodes


@pytest.mark.parametrize("arbiter", [None, 3], ids=["servers", "arbiter"])
def test_an_orderly_stop_logs_no_error(program, tmp_path, arbiter):
    def stop(nodes):
        logs = {node: tmp_path / f"node{node}.log" for node in nodes}
        starts = {node: log.stat().st_size for node, log in logs.items()}
        for node in nodes:
            cluster.processes[node].terminate()
        for node, log in logs.items():
            assert cluster.processes[node].wait(PATIENCE_SECONDS) == 0
            lines = log.read_bytes()[starts[node] :].decode().splitlines()
            errors.extend(line for line in lines if " ERROR " in line)

    errors = []
    with three_nodes(program, tmp_path) as cluster:
        cluster.create(arbiter=arbiter)
        for nodes in [(1,), (2,), (3,), NODES, NODES, NODES]:
            cluster.restart_ended_nodes()
            cluster.await_verdict(NODES, "OK")
            stop(nodes)
    assert not errors, "\n".join(errors)
