"""A drain lets clients finish that cannot reconnect, but only for a limited time."""

import json
import os
import signal
import subprocess

import pytest

from .dev.control import dev_cluster
from .loop_node import run
from .share_clients import PASSWORD, SHARE, USER, VOLATILE, sharing_cluster
from .three_nodes import PATIENCE_SECONDS, until

TRANSFER_SECONDS = 10
MIB = 1 << 20
SHORT_GRACE = "[timers]\ndrain_grace_ms = 1500"
# Writes its input at 1 MiB in a second.
THROTTLE = (
    'while [ "$(dd bs=1M count=1 iflag=fullblock status=none | tee /dev/fd/3 | wc -c)" != 0 ]; do sleep 1; done 3>&1'
)


def send_with_smbclient(cluster, source):
    throttle = cluster.spawn(["sh", "-c", f"exec <{source}; {THROTTLE}"], stdout=subprocess.PIPE)
    return cluster.spawn(cluster.smbclient(1, "put - upload"), stdin=throttle.stdout)


def send_with_rclone(cluster, source):
    password = run("rclone", "obscure", PASSWORD).strip()
    remote = f":smb,host=127.0.0.1,port={cluster.nodes.smb_port},user={USER},pass={password}:{SHARE}/upload"
    options = ["--config=/dev/null", "--retries=1", "--low-level-retries=1", "--bwlimit=1M"]
    return cluster.spawn(["rclone", "copyto", *options, source, remote])


@pytest.mark.parametrize("send", [send_with_smbclient, send_with_rclone])
def test_a_transfer_outlasts_the_drain_of_its_node(program, tmp_path, send):
    source = tmp_path / "source"
    source.write_bytes(os.urandom(TRANSFER_SECONDS * MIB))
    # The default would do, but for a machine that is overloaded.
    with sharing_cluster(program, tmp_path, settings="[timers]\ndrain_grace_ms = 55000") as cluster:
        sender = send(cluster, source)
        until("the transfer begins", lambda: list(cluster.nodes.volume.glob("upload*")))
        drain = cluster.nodes.administer(2, "node", "drain", 1)
        assert sender.wait(PATIENCE_SECONDS) == 0
        assert (cluster.nodes.volume / "upload").read_bytes() == source.read_bytes()
        assert f"waiting for {USER} at 127.0.0.1" in drain.stdout + drain.stderr
        assert "cut off" not in drain.stderr


def test_a_client_that_keeps_its_file_open_is_cut_off_and_named(program, tmp_path):
    with sharing_cluster(program, tmp_path, settings=SHORT_GRACE) as cluster:
        cluster.client(1).open("held", **VOLATILE)
        drain = cluster.nodes.administer(2, "node", "drain", 1)
        assert f"cut off {USER} at 127.0.0.1" in drain.stderr
        assert "1 open file that it cannot reclaim" in drain.stderr


def test_a_client_that_reads_no_responses_does_not_prevent_a_stop(program, tmp_path):
    with sharing_cluster(program, tmp_path, settings=SHORT_GRACE) as cluster:
        with (cluster.nodes.volume / "large").open("wb") as file:
            file.truncate(4096 * MIB)
        reader = cluster.spawn(cluster.smbclient(1, "get large -"), stdout=subprocess.PIPE)
        reader.stdout.read(MIB)
        node = cluster.nodes.processes[1]
        node.send_signal(signal.SIGTERM)
        assert node.wait(PATIENCE_SECONDS) == 0
        assert "cutting a client off" in (tmp_path / "node1.log").read_text()


def test_a_client_that_can_reclaim_its_open_is_not_waited_for(program, tmp_path):
    with sharing_cluster(program, tmp_path, settings="[timers]\ndrain_grace_ms = 240000") as cluster:
        client = cluster.client(1)
        handle = client.open("held")
        assert "cut off" not in cluster.nodes.administer(2, "node", "drain", 1).stderr
        handle.reconnect(client.connect("127.0.0.2", timeout=PATIENCE_SECONDS)).close()


def test_a_resume_ends_a_running_drain_command_and_keeps_the_client(program, tmp_path):
    with sharing_cluster(program, tmp_path, settings="[timers]\ndrain_grace_ms = 240000") as cluster:
        handle = cluster.client(1).open("held", **VOLATILE)
        with cluster.nodes.spawn(2, "node", "drain", 1, "--wait", 30) as drain:
            assert any("waiting for" in line for line in drain.stdout)
            assert "serves clients again" in cluster.nodes.administer(3, "node", "resume", 1).stdout
            assert "the drain of node 1 was cancelled" in drain.stdout.read()
        assert drain.returncode == 1 and not cluster.nodes.status(1)["withdrawn"]
        handle.write(0, b"still open")


def test_a_resume_says_that_the_volume_leaves_nevertheless(program, tmp_path):
    with dev_cluster(program, tmp_path, "--moving-volume") as cluster:
        node = ("--node-dir", cluster.info["nodes"][0]["directory"])

        def volume():
            return json.loads(run(program, "volume", "list", "--json", *node))[0]

        owner = str(volume()["owner"])
        client = cluster.new_client().connect(cluster.info["address"], timeout=PATIENCE_SECONDS)
        handle = client.open("held", **VOLATILE)
        served = volume()["state"]
        with subprocess.Popen([program, "node", "drain", owner, *node]):
            until("the volume begins to leave", lambda: volume()["state"] != served)
            resumed = subprocess.run([program, "node", "resume", owner, *node], capture_output=True, text=True)
            handle.close()
        assert resumed.returncode == 0 and "serves clients again" not in resumed.stdout
        assert "too late to cancel the move of volume 1" in resumed.stderr
