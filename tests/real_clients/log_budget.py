"""The log entries that smbclient's work on a tree takes, alone and with a colleague on another node."""

import filecmp
import json
import pathlib
import shutil
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import holdfast, volume_of, wait_until
from devcluster import DevCluster
from runner import new_client
from smbtools import Smbclient

SUBDIRECTORIES = 5
FILES = 8
ITEMS = (1 + SUBDIRECTORIES + SUBDIRECTORIES**2) * (1 + FILES)
ALONE_MAX = 0.02
WITH_COLLEAGUE_MAX = 0.2


def write_tree(directory, depth):
    """Returns the paths of the files."""
    directory.mkdir()
    files = [directory / f"file{number}" for number in range(FILES)]
    for file in files:
        file.write_text(str(file))
    for number in range(SUBDIRECTORIES if depth else 0):
        files += write_tree(directory / f"directory{number}", depth - 1)
    return files


def settled_log_index(cluster):
    """Waits until all delegations are returned, so that their entries count."""

    def status():
        return json.loads(holdfast(cluster, "status", "--json"))

    wait_until("no node holds a delegation", lambda: not any(node["delegations"] for node in status()["nodes"]))
    return status()["applied"]


def check_share(cluster, share, source, names, colleague):
    client = Smbclient(cluster.address(1), cluster.port, cluster.user, cluster.password, share)
    download = cluster.dir / "download"
    download.mkdir()
    steps = [
        ("copy in", "mkdir tree; cd tree; recurse; prompt; mput *", source),
        ("walk and read", "cd tree; recurse; prompt; mget *", download),
        ("delete", "deltree tree", None),
    ]
    before = settled_log_index(cluster)
    for step, script, directory in steps:
        if colleague:
            colleague.open("colleague.txt").close()
        client.do(script, cwd=directory)
        after = settled_log_index(cluster)
        each = (after - before) / ITEMS
        promise = step == "delete" and share == cluster.share
        print(f"  {'with a colleague' if colleague else 'alone'}, {share}, {step}: {each:.3f} entries", flush=True)
        assert each <= (WITH_COLLEAGUE_MAX if colleague else ALONE_MAX) + promise
        before = after
    assert filecmp.cmpfiles(source, download, names, shallow=False)[0] == names
    assert not list(volume_of(cluster).rglob("tree"))
    shutil.rmtree(download)


def main():
    with DevCluster() as cluster:
        source = cluster.dir / "source"
        names = [file.relative_to(source) for file in write_tree(source, 2)]
        (volume_of(cluster) / "plain").mkdir()
        holdfast(cluster, "share", "add", "plain", "--path", "plain", "--not-continuously-available")
        for share in (cluster.share, "plain"):
            check_share(cluster, share, source, names, None)
        colleague = new_client(cluster, 2)
        for share in (cluster.share, "plain"):
            check_share(cluster, share, source, names, colleague)


if __name__ == "__main__":
    main()
