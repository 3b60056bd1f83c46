#!/usr/bin/env python3
"""A Linux mount follows the host's links to a directory, and `rm -r` leaves their target. Needs root."""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from administration import holdfast, volume_of
from devcluster import DevCluster
from linux_client import LinuxClient, lacks
from mounts import enter_own_network

WORK = """set -ex
mount -t cifs //{address}/{share} /mnt -o port={port},username={user},password={password}
cd /mnt
ls -l old
for link in relative absolute; do
    test "$(cat old/$link/file)" = content
    touch old/$link/by-$link
done
rm -r old
"""


def main():
    if lacking := lacks():
        print(f"left out: {lacking}")
        return
    enter_own_network()
    with DevCluster(nodes=1) as cluster:
        holdfast(cluster, "share", "set", cluster.share, "--follow-links", "yes")
        kept = volume_of(cluster).resolve() / "kept"
        old = kept.with_name("old")
        kept.mkdir()
        old.mkdir()
        (kept / "file").write_text("content")
        (old / "relative").symlink_to("../kept")
        (old / "absolute").symlink_to(kept)
        settings = {name: getattr(cluster, name) for name in ("share", "port", "user", "password")}
        with LinuxClient("/bin/bash", "-c", WORK.format(address=cluster.address(1), **settings)) as client:
            assert client.wait(120) == 0
        assert not old.exists()
        assert {path.name for path in kept.iterdir()} == {"file", "by-relative", "by-absolute"}
    print("the links were followed and removed, and their target is whole")


if __name__ == "__main__":
    main()
