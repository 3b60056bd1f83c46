"""`holdfast drill` passes only if the fence stops the node, and clients can continue."""

import contextlib
import socket

import pytest

from .cluster import NODES
from .waiting import until

FLOATING = "192.0.2.10"
# Ends the process, and waits until it has no threads any more.
KILL = """kill -KILL {0}
while [ "$(ls /proc/{0}/task 2>/dev/null | wc -l)" -gt 1 ]; do sleep 0.05; done"""


def fence_settings(cluster, script: str) -> str:
    return f'[fence]\ncommand = ["{cluster.script("fence", script)}"]\n'


def drill(cluster, node: int, *target: int, seconds: int = 60) -> tuple[int, str]:
    """Returns the exit status and the output. Starts nodes again after the verdict, as their hosts would return."""
    with cluster.spawn(node, "drill", *target, "--yes", "--wait", seconds) as process:
        output = ""
        for line in process.stdout:
            output += line
            if line.startswith(("PASSED", "FAILED")):
                cluster.restart_ended_nodes()
    return process.returncode, output


def test_a_fence_that_ends_the_node_passes(cluster):
    cluster.create(arbiter=3, settings=fence_settings(cluster, KILL.format("$HOLDFAST_PID")))
    status, output = drill(cluster, 1, 2)
    assert status == 0 and "Node 2 has stopped writing" in output and "Not tested" not in output, output
    assert not list(cluster.volume.glob("holdfast-drill-*"))


def test_a_fence_that_does_nothing_fails(cluster):
    cluster.create(arbiter=3, settings=fence_settings(cluster, "exit 0"))
    status, output = drill(cluster, 1, 2)
    assert status == 1 and "FAILED: the fence has reported success, but node 2 has written" in output, output
    cluster.await_verdict(NODES, "OK")
    assert cluster.starts[2] > 1, "the fenced node has not ended itself"


def test_a_fence_that_hits_another_host_fails(cluster):
    cluster.create(settings=fence_settings(cluster, "exit 0"))
    wrong_process = KILL.format(cluster.processes[3].pid)
    cluster.script("fence", f'[ "$HOLDFAST_NODE" = 2 ] || exit 0\n{wrong_process}')
    status, output = drill(cluster, 1, 2)
    assert status == 1 and "FAILED" in output and "host" in output.partition("FAILED")[2], output
    assert "node 2 has written" in output or "node 3 has stopped" in output, output


@pytest.mark.isolated
def test_a_firewall_that_only_other_hosts_meet_fails(cluster):
    cluster.create(arbiter=3, settings=fence_settings(cluster, KILL.format("$HOLDFAST_PID")))
    cluster.hosts.drop_packets(
        f"meta skgid {cluster.hosts.group(3)} ip daddr 127.0.0.1 tcp dport {cluster.hosts.smb_port}"
    )
    status, output = drill(cluster, 1, 2)
    assert status == 1 and "FAILED: other hosts cannot connect to node 1" in output, output


@pytest.mark.isolated
def test_the_client_follows_the_floating_address(cluster):
    cluster.hosts.shell("ip link add clients type veth peer name switch; ip address add 192.0.2.1/24 dev clients")
    cluster.hosts.shell("ip link set clients up; ip link set switch up")
    fence = fence_settings(cluster, KILL.format("$HOLDFAST_PID"))
    cluster.create(arbiter=3, settings=f'{fence}[addresses]\ninterface = "clients"')
    cluster.administer(1, "address", "add", FLOATING)
    holder = until("a node has the address", lambda: cluster.status(1)["addresses"][0]["node"])
    status, output = drill(cluster, 3 - holder, holder)
    assert status == 0 and f"reconnected at the floating address {FLOATING}" in output, output


@pytest.mark.parametrize("can_listen", [True, False])
def test_a_moving_volume_passes_only_if_its_standby_serves(cluster, can_listen):
    cluster.create(arbiter=3, settings='[volume.device]\ntype = "emulated"')
    owner = cluster.status(3)["moving_volumes"][0]["owner"]
    standby = 3 - owner
    with contextlib.ExitStack() as stack:
        if not can_listen:
            stack.enter_context(socket.create_server((f"127.0.0.{standby}", cluster.hosts.smb_port)))
        status, output = drill(cluster, standby, owner, seconds=60 if can_listen else 15)
    if can_listen:
        assert status == 0 and "is a standby again" in output, output
    else:
        assert status == 1 and "FAILED: the client cannot continue" in output, output
        assert "stop any other SMB server" in output, output
