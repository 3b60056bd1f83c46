"""A search by pattern and a rename stay cheap in a large directory.

The cost is the CPU time of the node, compared with that of other requests, so that a busy machine changes nothing.
"""

import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import DevCluster
from runner import check, run_each
from smbtools import Smbclient

SMALL = 600
LARGE = 40_000
RENAMES = 15


def cpu_seconds(cluster, *commands):
    """Runs commands of smbclient. Returns the CPU time of the node, and the output."""
    # The id of a process's CPU clock, as clock_getcpuclockid(3) computes it on Linux.
    clock = (~cluster.pid(1) << 3) | 2
    before = time.clock_gettime(clock)
    output = Smbclient.of(cluster, 1).do(*commands)
    return time.clock_gettime(clock) - before, output


def fill(cluster, name, count):
    """Creates a directory of the share, and its files on the host."""
    Smbclient.of(cluster, 1).do(f"mkdir {name}")
    directory = next(cluster.dir.rglob(name))
    for number in range(count):
        (directory / f"Invoice-{number:05}.xml").touch()


def a_search_with_few_hits_costs_less_than_a_listing(cluster):
    listing, output = cpu_seconds(cluster, r"ls large\*")
    check(output.count("Invoice-") == LARGE, f"{output.count('Invoice-')} files are listed")
    for pattern, hits in ("invoice-0012*", 10), ("*999.XML", LARGE // 1000):
        search, output = cpu_seconds(cluster, rf"ls large\{pattern}")
        print(f"    {pattern}: {search:.3f} s, the whole listing: {listing:.3f} s")
        check(output.count("Invoice-") == hits, output)
        check(search < listing / 4, f"{pattern} costs too much")


def a_rename_costs_the_same_in_a_large_directory(cluster):
    def rename_all(directory, numbers):
        renames = (rf"rename {directory}\Invoice-{number:05}.xml {directory}\paid-{number}" for number in numbers)
        return cpu_seconds(cluster, *renames)[0]

    costs = {}
    for directory in "small", "large":
        # The cheapest batch counts: the others may have filled the cache of names, or refreshed it.
        batches = (range(batch * RENAMES, (batch + 1) * RENAMES) for batch in range(4))
        costs[directory] = min(rename_all(directory, numbers) for numbers in batches)
    print(f"    {RENAMES} renames: {costs['large']:.3f} s, in a small directory: {costs['small']:.3f} s")
    check(costs["large"] < 1.5 * costs["small"], "a rename costs more in a large directory")


def main():
    with DevCluster(nodes=1) as cluster:
        fill(cluster, "small", SMALL)
        fill(cluster, "large", LARGE)
        tests = [a_search_with_few_hits_costs_less_than_a_listing, a_rename_costs_the_same_in_a_large_directory]
        return run_each(tests, cluster, cluster) > 0


if __name__ == "__main__":
    sys.exit(main())
