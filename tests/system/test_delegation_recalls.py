"""What one node holds without the log neither delays the others for long, nor hides a change from their clients."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from smbprotocol.create_contexts import LeaseState

from .loop_node import IMAGE_BYTES
from .processes import run
from .share_clients import VOLATILE, open_directory
from .waiting import PATIENCE_SECONDS, until

BRANCHES = 30
RECALL_ENTRIES_MAX = 60


def log_length(cluster):
    return cluster.status(1)["applied"]


def warm_up(client, directory):
    """A node asks for a delegation at the second CREATE."""
    for name in ("first", "second", "third"):
        client.open(f"{directory}\\{name}", **VOLATILE).close()


def test_the_rename_of_a_tree_recalls_all_directories_at_once(cluster):
    cluster.create()
    cluster.add_share()
    for number in range(BRANCHES**2):
        (cluster.volume / f"tree/{number // BRANCHES}/{number % BRANCHES}").mkdir(parents=True)
    # Without a client on another node, one delegation would cover the volume.
    cluster.client(2)
    run(*cluster.smbclient(1, "cd tree; recurse; ls"))
    before = log_length(cluster)
    run(*cluster.smbclient(2, "rename tree moved"))
    assert (cluster.volume / "moved").is_dir()
    assert log_length(cluster) - before < RECALL_ENTRIES_MAX


def test_the_loss_of_a_node_breaks_the_lease_of_a_directory_that_it_has_changed(cluster):
    cluster.create()
    cluster.add_share("--directory-leases", "always")
    (cluster.volume / "d").mkdir()
    writer, viewer = cluster.client(1), cluster.client(1)
    warm_up(writer, "d")
    directory = open_directory(viewer, "d", lease=LeaseState.SMB2_LEASE_READ_CACHING)
    assert directory.lease_state() == LeaseState.SMB2_LEASE_READ_CACHING
    writer.open("d\\first", **VOLATILE).write(0, b"grown")
    cluster.kill(1)
    until("the node is fenced", lambda: "fenced" in cluster.run(2, "status").stdout)
    directory.reconnect(viewer.connect("127.0.0.2", timeout=PATIENCE_SECONDS))
    assert directory.lease_state() == LeaseState.SMB2_LEASE_NONE


@pytest.mark.root
def test_a_frozen_disk_below_the_share_blocks_only_its_directory(cluster, tmp_path):
    image = tmp_path / "image"
    with image.open("wb") as file:
        file.truncate(IMAGE_BYTES)
    run("mkfs.xfs", "-q", image)
    cluster.create()
    cluster.add_share()
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as exits:
        disk = cluster.volume / "disk"
        disk.mkdir()
        run("mount", "-o", "loop", image, disk)
        exits.callback(run, "umount", "--lazy", disk)
        client = cluster.client(1)
        warm_up(client, "disk")
        with contextlib.ExitStack() as thaw:
            run("fsfreeze", "--freeze", disk)
            thaw.callback(run, "fsfreeze", "--unfreeze", disk)
            client.open("keeps-the-volume", **VOLATILE).close()
            stalled = pool.submit(client.open, "disk\\stalled", **VOLATILE)
            time.sleep(0.3)
            pool.submit(lambda: cluster.client(2).open("elsewhere", **VOLATILE)).result(PATIENCE_SECONDS / 4)
            assert not stalled.done()
        stalled.result(PATIENCE_SECONDS).write(0, b"thawed")
        assert cluster.client(2).open("disk\\stalled", **VOLATILE).read(0, 6) == b"thawed"
