"""Work on a tree of files with smbclient, beside a Samba that runs on the owner and serves the same mount."""

import pathlib
import shutil
import signal
import statistics
import sys
import tempfile
import time

from lab_site import TESTS, require

sys.path.insert(0, str(TESTS / "real_clients"))

import speed
from first_day import FLOATING
from log_budget import write_tree
from moving_cluster import MovingCluster
from smbtools import Smbclient
from writer import PASSWORD, SHARE, USER

TREE_DEPTH = 2
STEPS = {
    "copy in": "mkdir tree; cd tree; recurse; prompt; mput *",
    "walk": "cd tree; recurse; ls",
    "read": "cd tree; recurse; prompt; mget *",
    "delete": "deltree tree",
}


def time_steps(client: Smbclient, source: pathlib.Path) -> list[float]:
    download = source.with_name("download")
    download.mkdir()
    seconds = []
    for step, script in STEPS.items():
        started_at = time.monotonic()
        client.do(script, cwd=source if step == "copy in" else download)
        seconds.append(time.monotonic() - started_at)
    shutil.rmtree(download)
    return seconds


def compare_trees(cluster: MovingCluster, rounds: int) -> str:
    """Holdfast's speed as a multiple of Samba's, each the median of the rounds."""
    require({"smbd": "samba", "smbclient": "smbclient"})
    owner, _ = cluster.roles()
    speed.start_samba(owner)
    owner.run(f"holdfast share add {speed.SHARE} --not-continuously-available")
    clients = {
        "Samba": Smbclient(owner.address, speed.SAMBA_PORT, USER, PASSWORD, speed.SHARE),
        "default share": Smbclient(FLOATING, speed.SMB_PORT, USER, PASSWORD, SHARE),
        "other share": Smbclient(FLOATING, speed.SMB_PORT, USER, PASSWORD, speed.SHARE),
    }
    with tempfile.TemporaryDirectory() as scratch:
        source = pathlib.Path(scratch) / "source"
        write_tree(source, TREE_DEPTH)
        timings = [[time_steps(client, source) for client in clients.values()] for _ in range(rounds)]
    owner.signal_daemon("smbd", signal.SIGTERM)
    samba, *shares = (
        [statistics.median(step) for step in zip(*of_client, strict=True)] for of_client in zip(*timings, strict=True)
    )
    return "; ".join(
        f"{name}: " + ", ".join(f"{step} {peer / own:.2f}" for step, peer, own in zip(STEPS, samba, share, strict=True))
        for name, share in zip(list(clients)[1:], shares, strict=True)
    )
