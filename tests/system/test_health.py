"""`status --check` on every running host names a part that has failed, and is OK again after the repair."""

import contextlib
import json
import signal
import socket

import pytest

from .cluster import NODES

SERVERS = (1, 2)
ARBITER = 3
DETECTION_SECONDS = 30


def test_a_dead_arbiter_is_named_by_status_metrics_doctor_and_drain(cluster):
    cluster.create(arbiter=ARBITER, metrics=True)
    status = cluster.status(2)
    assert status["voters"] == {"total": 3, "reached": 3, "tolerable_losses": 1, "no_tolerable_loss_since": None}
    assert status["nodes"][2]["program"] == status["program"]
    assert status["nodes"][2]["state_machine_version"] == status["state_machine_version"]

    cluster.kill(ARBITER)
    cluster.await_verdict(SERVERS, "WARNING", "node 3, the arbiter, does not answer", DETECTION_SECONDS)
    status = cluster.status(2)
    contact = status["nodes"][2]["contact"]
    assert contact["state"] == "lost"
    assert contact["last_reply"] < status["voters"]["no_tolerable_loss_since"] == contact["failing_since"]
    samples = cluster.metrics(1)
    assert samples['holdfast_voter_reached{id="3"}'] == samples["holdfast_tolerable_losses"] == 0
    checks = json.loads(cluster.run(1, "doctor", "--json", "--trials").stdout)["checks"]
    verdicts = {check["check"]: check["verdict"] for check in checks}
    assert (verdicts["node 3: arbiter"], verdicts["voters"]) == ("UNKNOWN", "warn")
    assert "needed for a quorum" in cluster.run(1, "node", "fence", 2, "--yes").stderr
    assert "loses its quorum, because node 3 does not answer" in cluster.administer(1, "node", "drain", 2).stderr
    cluster.administer(1, "node", "resume", 2)

    cluster.start(ARBITER)
    cluster.await_verdict(NODES, "OK")
    assert cluster.administer(1, "node", "drain", 2).stderr == ""


def test_an_arbiter_that_hangs_is_not_taken_for_running(cluster):
    cluster.create(arbiter=ARBITER)
    cluster.processes[ARBITER].send_signal(signal.SIGSTOP)
    cluster.await_verdict(SERVERS, "WARNING", "node 3, the arbiter", DETECTION_SECONDS)
    frozen = cluster.run(ARBITER, "status", "--check")
    assert frozen.returncode == 2 and frozen.stdout.startswith("CRITICAL: the node has not answered within 5 s")
    cluster.processes[ARBITER].send_signal(signal.SIGCONT)
    cluster.await_verdict(NODES, "OK")


def test_silent_connections_give_way_to_monitoring(cluster):
    cluster.create(metrics=True)
    with contextlib.ExitStack() as stack:
        address = ("127.0.0.1", cluster.hosts.metrics_port)
        silent = [stack.enter_context(socket.create_connection(address)) for _ in range(32)]
        assert cluster.metrics(1)
        # The server's timeout for a request would have closed both.
        assert silent[0].recv(1) == b""
        silent[-1].sendall(b"GET /health/live HTTP/1.1\r\nHost: node\r\n\r\n")
        assert silent[-1].recv(12) == b"HTTP/1.1 200"


def test_a_total_outage_is_critical_on_the_arbiter(cluster):
    cluster.create(arbiter=ARBITER)
    cluster.administer(1, "node", "drain", 1)
    cluster.await_verdict([ARBITER], "WARNING", "node 1 is drained")
    cluster.administer(1, "node", "drain", 2, "--force")
    cluster.await_verdict([ARBITER], "CRITICAL", "no node serves clients", DETECTION_SECONDS)


def test_a_failing_schedule_of_snapshots_is_a_warning(cluster):
    broken = cluster.directory / "broken"
    command = cluster.script(
        "snapshot",
        f'[ "$HOLDFAST_SNAPSHOT_ACTION" = delete ] && exec rm -rf "$HOLDFAST_SNAPSHOT_PATH"\n'
        f'[ ! -e {broken} ] && mkdir -p "$HOLDFAST_SNAPSHOT_PATH"',
    )
    cluster.create(arbiter=ARBITER, settings=f'snapshots = ".snapshots/%Y%m%d%H%M%S"\nsnapshot_command = ["{command}"]')
    cluster.administer(1, "snapshot", "schedule", "--every", "2s", "--keep", 2)
    broken.touch()
    cluster.await_verdict(NODES, "WARNING", "snapshots of volume 1 fail")
    broken.unlink()
    cluster.await_verdict(NODES, "OK")


@pytest.mark.isolated
def test_a_volume_is_a_warning_from_90_percent_on(cluster):
    cluster.hosts.shell(f"mount -t tmpfs -o size=20M tmpfs {cluster.volume}; fallocate -l 17M {cluster.volume}/most")
    cluster.create(arbiter=ARBITER)
    cluster.hosts.shell(f"fallocate -l 1M {cluster.volume}/rest")
    cluster.await_verdict(NODES, "WARNING", "volume 1 is nearly full", DETECTION_SECONDS)
    cluster.hosts.shell(f"! cat /dev/zero >{cluster.volume}/rest")
    cluster.await_verdict(NODES, "WARNING", "volume 1 is full", DETECTION_SECONDS)
    cluster.hosts.shell(f"rm {cluster.volume}/rest")
    cluster.await_verdict(NODES, "OK")


@pytest.mark.isolated
def test_a_broken_link_between_followers_is_named_on_every_host(cluster):
    cluster.create()
    leader = cluster.status(1)["leader"]
    source, destination = (node for node in NODES if node != leader)
    cluster.hosts.drop_packets(
        f"meta skgid {cluster.hosts.group(source)} ip daddr 127.0.0.{destination} tcp dport {cluster.hosts.peer_port}"
    )
    cluster.await_verdict(NODES, "WARNING", f"node {source} does not reach node {destination}", DETECTION_SECONDS)
    cluster.hosts.shell("nft delete table ip test")
    cluster.await_verdict(NODES, "OK")
