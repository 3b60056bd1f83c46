"""rclone, whose client is go-smb2, copies many files into one new directory without retries. No open may stay."""

import argparse
import filecmp
import json
import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import holdfast, restart, volume_of, wait_until
from devcluster import DevCluster
from smbtools import copy_with_rclone


def copy(cluster, source, share, directory):
    started = time.monotonic()
    copy_with_rclone(cluster, source, f"{share}/{directory}", transfers=8)
    seconds = time.monotonic() - started
    names = sorted(file.name for file in source.iterdir())
    target = volume_of(cluster) / ("" if share == cluster.share else share) / directory
    assert sorted(file.name for file in target.iterdir()) == names
    assert filecmp.cmpfiles(source, target, names, shallow=False)[0] == names
    wait_until("no open is left", lambda: not json.loads(holdfast(cluster, "file", "list", "--json")), seconds=20)
    print(f"  {share}/{directory}: {len(names)} files in {seconds:.1f} s, no open is left", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=1200)
    arguments = parser.parse_args()
    with DevCluster() as cluster:
        source = cluster.dir / "source"
        source.mkdir()
        for number in range(arguments.files):
            (source / f"file{number}").write_text(f"{number}\n" * (number % 500))
        (volume_of(cluster) / "plain").mkdir()
        holdfast(cluster, "share", "add", "plain", "--path", "plain", "--not-continuously-available")
        for share in (cluster.share, "plain"):
            copy(cluster, source, share, "before")
        restart(cluster, 1)
        for share in (cluster.share, "plain"):
            copy(cluster, source, share, "after")


if __name__ == "__main__":
    main()
