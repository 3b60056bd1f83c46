"""Measures a moving volume: two servers, each a user-mode Linux kernel with disks, and an arbiter.

These hosts have no systemd, and so restart fast enough for many rounds. tests/system/booted judges faults and repairs.

The hosts are set up by the words of docs/drbd.md, shared-disk.md or other-devices.md. The run ends with status 1 as
soon as an acknowledged change, a handle or a lock is lost, or a host is not a standby again within 60 s. At the end,
the file system must be clean. Blackouts are printed as minimum / median / maximum, and are not judged.

With a command, runs that as a client instead of the scenarios. The share "projects" is at $ADDRESS, which floats.
The user is "jane", with the password "secret". `$ON_HOST1 PROGRAM` runs a program as root on host 1; likewise ON_HOST2,
and ON_HOST3 for the arbiter. $KERNEL1 and $KERNEL2 are the processes of the kernels. Takes root.
"""

import argparse
import dataclasses
import functools
import logging
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Callable

from lab_site import open_site, require

# isort: split
from first_day import FLOATING, said
from linux_client import lacks
from moving_cluster import CHECK_COMMANDS, MovingCluster, log
from moving_devices import DEVICES
from moving_faults import FAULTS, NeedlessMove, measure_fault
from moving_trees import compare_trees
from moving_workloads import sqlite_during_moves, verify_during_moves
from two_volumes import serve_two_volumes

PROGRAMS = {"nft": "nftables", "mkfs.ext4": "e2fsprogs", "mkfs.xfs": "xfsprogs"}


@dataclasses.dataclass
class Scenario:
    # Gets the cluster and the number of rounds, and returns its figures.
    play: Callable[[MovingCluster, int], str]
    devices: tuple[str, ...] = ("drbd", "iscsi")


def once(play: Callable[[MovingCluster], str]) -> Callable[[MovingCluster, int], str]:
    return lambda cluster, _rounds: play(cluster)


SCENARIOS = {
    **{name: Scenario(functools.partial(measure_fault, name), fault.devices) for name, fault in FAULTS.items()},
    "verify": Scenario(verify_during_moves),
    "sqlite": Scenario(sqlite_during_moves),
    "trees": Scenario(compare_trees),
    # No other scenario can follow: the lab does not set the second disk up after a boot.
    "two-volumes": Scenario(once(serve_two_volumes), ("iscsi",)),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--device", choices=DEVICES, required=True)
    parser.add_argument("--file-system", choices=CHECK_COMMANDS, default="xfs")
    parser.add_argument(
        "--rounds",
        type=int,
        default=1,
        metavar="N",
        help="of each fault and of trees; also the moves of verify and sqlite",
    )
    parser.add_argument(
        "--only",
        nargs="+",
        choices=[*SCENARIOS, "faults"],
        metavar="SCENARIO",
        help=f"some of: {', '.join(SCENARIOS)}. The word faults stands for those from move to standby-lost",
    )
    parser.add_argument(
        "--logs",
        type=lambda path: pathlib.Path(path).resolve(),
        metavar="DIR",
        help="keep the logs of all hosts there, and the lab's own timeline in lab.txt",
    )
    parser.add_argument("command", nargs="*", help="a program with its arguments, after --; such as bash")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    available = [name for name, scenario in SCENARIOS.items() if arguments.device in scenario.devices]
    arguments.scenarios = []
    for name in arguments.only or available:
        if name == "faults":
            arguments.scenarios += [fault for fault in FAULTS if fault in available]
        elif name in available:
            arguments.scenarios.append(name)
        else:
            parser.error(f"{name} is not a scenario for {arguments.device}")
    return arguments


def record_timeline(path: pathlib.Path) -> None:
    """With the timestamps of the nodes' logs, so that all can be sorted together."""
    formatter = logging.Formatter("%(asctime)s.%(msecs)03dZ lab: %(message)s", "%Y-%m-%dT%H:%M:%S")
    formatter.converter = time.gmtime
    handler = logging.FileHandler(path, "w")
    handler.setFormatter(formatter)
    log.addHandler(handler)
    log.setLevel(logging.INFO)


def run_command(cluster: MovingCluster, command: list[str]) -> int:
    environment = {f"ON_HOST{number}": " ".join(host.inside()) for number, host in cluster.site.hosts.items()}
    environment |= {f"KERNEL{host.number}": str(host.kernel.process.pid) for host in cluster.servers}
    return subprocess.run(command, env=os.environ | environment | {"ADDRESS": FLOATING}).returncode


def run_scenarios(cluster: MovingCluster, names: list[str], rounds: int) -> int:
    summary = []
    exit_status = 0
    try:
        for name in names:
            log.info("scenario %s", name)
            try:
                figures = SCENARIOS[name].play(cluster, rounds)
            except NeedlessMove as failure:
                figures, exit_status = f"FAILED: {failure}", 1
            summary.append(f"{name:17} {figures}")
            said(f"{name} is done")
        summary.append(f"{'file system':17} clean; copies checked: {cluster.check_file_system()}")
    finally:
        print("", *summary, sep="\n", flush=True)
    return exit_status


def main() -> int:
    arguments = parse_arguments()
    device_class = DEVICES[arguments.device]
    if lacking := lacks():
        sys.exit(f"no host can run here: {lacking}")
    require(PROGRAMS | device_class.programs)
    with open_site(arguments.logs) as site:
        if arguments.logs:
            arguments.logs.mkdir(parents=True, exist_ok=True)
            record_timeline(arguments.logs / "lab.txt")
        cluster = MovingCluster(site, device_class, arguments.file_system, arguments.logs)
        if arguments.command:
            return run_command(cluster, arguments.command)
        return run_scenarios(cluster, arguments.scenarios, arguments.rounds)


if __name__ == "__main__":
    sys.exit(main())
