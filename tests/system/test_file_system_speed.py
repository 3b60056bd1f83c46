"""Prints the speed of one node on btrfs beside XFS. Run it with `-s`, a release build, and nothing else."""

import json
import os
import random
import statistics
import time
from collections import defaultdict

import pytest

from .processes import run

pytestmark = [pytest.mark.root, pytest.mark.slow]

ROUNDS = 3
DIRECTORIES, FILES_PER_DIRECTORY = 100, 10
SHARES = {"xfs": (), "btrfs": ("--size-limit", "3GiB")}
DISK_WORK = {
    "a log, 4 KiB, depth 1": ("--sequential", "--block-size", "4k", "--queue-depth", "1"),
    "random writes, 8 KiB, depth 1": ("--queue-depth", "1"),
    "random writes, 8 KiB, depth 32": ("--queue-depth", "32"),
    "writes of 1 MiB, depth 8": ("--sequential", "--block-size", "1m", "--queue-depth", "8"),
}


def create_local_tree(top):
    sizes = random.Random(1)
    for directory in range(DIRECTORIES):
        (top / str(directory)).mkdir(parents=True)
        for file in range(FILES_PER_DIRECTORY):
            (top / f"{directory}/{file}").write_bytes(os.urandom(int(sizes.lognormvariate(8.3, 1.2))))


def measure_tree(node, local):
    """Files per second."""
    steps = {
        "tree: copy in": f"lcd {local}; mput tree",
        "tree: read": f"lcd {local}/read; mget tree",
        "tree: delete": "deltree tree",
    }
    for name, commands in steps.items():
        started = time.monotonic()
        line = ("smbclient", "//127.0.0.1/data", "-p", node.port, "-U", "jane%secret")
        run(*line, "-c", f"recurse; prompt; {commands}")
        yield name, DIRECTORIES * FILES_PER_DIRECTORY / (time.monotonic() - started)
    assert not (node.volume / "data/tree").exists()
    run("diff", "--recursive", local / "tree", local / "read/tree")


def measure_disk(node):
    """Requests per second."""
    for name, options in DISK_WORK.items():
        line = ("bench", f"//127.0.0.1:{node.port}/data", "--user", "jane", "--only", "disk", "--clients", "1")
        report = run(node.program, *line, "--seconds", "3", "--json", *options, input="secret\n")
        yield name, json.loads(report)["measurements"][0]["operations_per_second"]


def test_btrfs_beside_xfs(new_loop_node, tmp_path_factory):
    local = tmp_path_factory.mktemp("local")
    create_local_tree(local / "tree")
    (local / "read").mkdir()
    rates = defaultdict(lambda: defaultdict(list))
    nodes = {}
    for name, options in SHARES.items():
        nodes[name] = new_loop_node(name, 4 << 30).create_with_share("--path", "data", "--create-directory", *options)
        device = run("findmnt", "--noheadings", "--output", "SOURCE", nodes[name].volume).strip()
        run("losetup", "--direct-io=on", device)
    for _ in range(ROUNDS):
        for name, node in nodes.items():
            for work, rate in (*measure_tree(node, local), *measure_disk(node)):
                rates[work][name].append(rate)
    for work, measured in rates.items():
        xfs, btrfs = (statistics.median(measured[name]) for name in SHARES)
        print(f"| {work} | {xfs:,.0f} | {btrfs:,.0f} | {btrfs / xfs:.2f} |")
