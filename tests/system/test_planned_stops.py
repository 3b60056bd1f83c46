"""A drain lets clients finish that cannot reconnect, but only for a limited time."""

import json
import os
import signal
import subprocess

import pytest

from .processes import run, spawn
from .share_clients import PASSWORD, SHARE, USER, VOLATILE
from .waiting import PATIENCE_SECONDS, until

TRANSFER_SECONDS = 10
MIB = 1 << 20
SHORT_GRACE = "[timers]\ndrain_grace_ms = 1500"
# Writes its input at 1 MiB in a second.
THROTTLE = (
    'while [ "$(dd bs=1M count=1 iflag=fullblock status=none | tee /dev/fd/3 | wc -c)" != 0 ]; do sleep 1; done 3>&1'
)


def send_with_smbclient(cluster, source):
    throttle = spawn(cluster.exits, ["sh", "-c", f"exec <{source}; {THROTTLE}"], stdout=subprocess.PIPE)
    return spawn(cluster.exits, cluster.smbclient(1, "put - upload"), stdin=throttle.stdout)


def send_with_rclone(cluster, source):
    password = run("rclone", "obscure", PASSWORD).strip()
    remote = f":smb,host=127.0.0.1,port={cluster.hosts.smb_port},user={USER},pass={password}:{SHARE}/upload"
    options = ["--config=/dev/null", "--retries=1", "--low-level-retries=1", "--bwlimit=1M"]
    return spawn(cluster.exits, ["rclone", "copyto", *options, source, remote])


@pytest.mark.parametrize("send", [send_with_smbclient, send_with_rclone])
def test_a_transfer_outlasts_the_drain_of_its_node(cluster, tmp_path, send):
    source = tmp_path / "source"
    source.write_bytes(os.urandom(TRANSFER_SECONDS * MIB))
    # The default would do, but for a machine that is overloaded.
    cluster.create(settings="[timers]\ndrain_grace_ms = 55000")
    cluster.add_share()
    sender = send(cluster, source)
    until("the transfer begins", lambda: list(cluster.volume.glob("upload*")))
    drain = cluster.administer(2, "node", "drain", 1)
    assert sender.wait(PATIENCE_SECONDS) == 0
    assert (cluster.volume / "upload").read_bytes() == source.read_bytes()
    assert f"waiting for {USER} at 127.0.0.1" in drain.stdout + drain.stderr
    assert "cut off" not in drain.stderr


def test_a_client_that_keeps_its_file_open_is_cut_off_and_named(cluster):
    cluster.create(settings=SHORT_GRACE)
    cluster.add_share()
    cluster.client(1).open("held", **VOLATILE)
    drain = cluster.administer(2, "node", "drain", 1)
    assert f"cut off {USER} at 127.0.0.1" in drain.stderr
    assert "1 open file that it cannot reclaim" in drain.stderr


def test_a_client_that_reads_no_responses_does_not_prevent_a_stop(cluster):
    cluster.create(settings=SHORT_GRACE)
    cluster.add_share()
    with (cluster.volume / "large").open("wb") as file:
        file.truncate(4096 * MIB)
    reader = spawn(cluster.exits, cluster.smbclient(1, "get large -"), stdout=subprocess.PIPE)
    reader.stdout.read(MIB)
    node = cluster.processes[1]
    node.send_signal(signal.SIGTERM)
    assert node.wait(PATIENCE_SECONDS) == 0
    assert "cutting a client off" in cluster.log(1).read_text()


def test_a_client_that_can_reclaim_its_open_is_not_waited_for(cluster):
    cluster.create(settings="[timers]\ndrain_grace_ms = 240000")
    cluster.add_share()
    client = cluster.client(1)
    handle = client.open("held")
    assert "cut off" not in cluster.administer(2, "node", "drain", 1).stderr
    handle.reconnect(client.connect("127.0.0.2", timeout=PATIENCE_SECONDS)).close()


def test_a_resume_ends_a_running_drain_command_and_keeps_the_client(cluster):
    cluster.create(settings="[timers]\ndrain_grace_ms = 240000")
    cluster.add_share()
    handle = cluster.client(1).open("held", **VOLATILE)
    with cluster.spawn(2, "node", "drain", 1, "--wait", 30) as drain:
        assert any("waiting for" in line for line in drain.stdout)
        assert "serves clients again" in cluster.administer(3, "node", "resume", 1).stdout
        assert "the drain of node 1 was cancelled" in drain.stdout.read()
    assert drain.returncode == 1 and not cluster.status(1)["withdrawn"]
    handle.write(0, b"still open")


def test_a_resume_says_that_the_volume_leaves_nevertheless(cluster):
    cluster.create(settings='[volume.device]\ntype = "emulated"')

    def volume():
        return json.loads(cluster.administer(1, "volume", "list", "--json").stdout)[0]

    owner = volume()["owner"]
    cluster.add_share()
    handle = cluster.client(owner).open("held", **VOLATILE)
    served = volume()["state"]
    with cluster.spawn(1, "node", "drain", owner) as drain:
        until("the volume begins to leave", lambda: volume()["state"] != served)
        resumed = cluster.administer(1, "node", "resume", owner)
        handle.close()
        drain.communicate()
    assert "serves clients again" not in resumed.stdout
    assert "too late to cancel the move of volume 1" in resumed.stderr
