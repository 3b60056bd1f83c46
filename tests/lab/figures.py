"""Measures failover on CephFS: three hosts (cephfs_lab.py) go through every fault, without an administrator.

Clients write through persistent handles, and give a silent connection up after 2 s. One uses a floating address, the
other those of the hosts. The exit status is 1 if a
handle or an acknowledged write is lost, if a write arrives late, if a host does not serve again, if a stall gets a node
fenced, if `holdfast verify` finds a wrong answer, or if a new file takes too many requests. The only time that is
judged is that of mds-loss, and not with --loaded or --short. Takes root.
"""

import argparse
import dataclasses
import json
import math
import pathlib
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable

from cephfs_lab import open_lab

# isort: split
from ceph_cluster import FILE_SYSTEM
from devcluster import binary
from first_day import FLOATING, by, manual, said
from hosts import until
from linux_client import LINK
from mds_loss import lose_hosts_with_mds
from mds_requests import measure_requests
from remote_vss import SHARE as VSS_SHARE
from remote_vss import check_failover, check_samba_clients, write
from size_limit import LIMIT, check_home_limits, check_size_limit, check_size_on_mount
from smbtools import Smbclient, run
from speed import measure_speed
from writer import PASSWORD, SHARE, USER, Damage, LockingWriter, Writer, serves

# Generous, because a host that fails repeatedly is let back in later each time.
RETURN_LIMIT = 300
NETWORK_OUTAGE_SECONDS = 6
VERIFY_NOT_DECIDED = 3
# Seconds from a standby metadata server's being active until the handles of a lost host are back.
STANDBY_DELAY_LIMIT = 5


@dataclasses.dataclass
class HostFault:
    """`begin` and `end` get the lab and a host. Without an `end`, the host is able to serve again at once."""

    begin: Callable
    end: Callable | None = None


HOST_FAULTS = {
    "process-killed": HostFault(lambda _, host: host.service.signal(signal.SIGKILL)),
    "power-loss": HostFault(lambda _, host: host.power_off(), lambda lab, host: lab.boot(host)),
    "freeze": HostFault(lambda _, host: host.freeze(), lambda _, host: host.thaw()),
    "cut-from-peers": HostFault(lambda _, host: host.cut_from_peers(), lambda _, host: host.reconnect_to_peers()),
    "mount-death": HostFault(lambda _, host: host.signal_program("ceph-fuse", signal.SIGKILL)),
}
STALLED_DAEMONS = {"osd-stall": "ceph-osd", "mds-stall": "ceph-mds"}
EXPERIMENTS = [
    "requests",
    "manual",
    "size-limit",
    "snapshots",
    *HOST_FAULTS,
    *STALLED_DAEMONS,
    "network-outage",
    "mds-loss",
    "verify",
    "speed",
]


@dataclasses.dataclass
class Result:
    name: str
    figures: str
    has_passed: bool


def percentile(values, percent):
    """By nearest rank: p99 of fewer than 100 values is their maximum."""
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]


def describe_damage(damage, writers):
    text = f"lost handles {damage.lost_handles}, lost writes {damage.lost_writes}, late writes {damage.late_writes}"
    statuses = sorted(set().union(*(writer.error_statuses for writer in writers)))
    return text + "".join(f", a request failed with {status:#010x}" for status in statuses)


def addresses_from(lab, host):
    return [host.address, *(other.address for other in lab.hosts if other is not host)]


def move_floating_address(host):
    def has_address():
        listed = json.loads(host.run("holdfast address list --json").stdout)
        request = f"move {FLOATING} {host.number}" if listed else f"add {FLOATING}"
        if not listed or listed[0]["node"] != host.number:
            # That is refused until the host has offered to hold addresses again.
            host.run(f"holdfast address {request}", check=False)
            return False
        return serves(FLOATING)

    until(f"{host.name} has the floating address", has_address, RETURN_LIMIT)


def fail_host(lab, fault, host, file_name):
    """One round. Returns the finished writers, and the seconds from the host's being able to serve until it serves."""
    move_floating_address(host)
    writers = [Writer(f"{file_name}-floating", [FLOATING, FLOATING]), Writer(file_name, addresses_from(lab, host))]
    for writer in writers:
        writer.start()
        writer.await_writes()
    fault.begin(lab, host)
    able_since = time.monotonic()
    for writer in writers:
        writer.await_failover()
    if fault.end:
        able_since = time.monotonic()
        fault.end(lab, host)
    # Idle from now on, so that the files stay small. They are checked after the host has had its chance to write.
    for writer in writers:
        writer.finish()
    until(f"{host.name} serves again", lambda: serves(host.address), RETURN_LIMIT)
    return writers, time.monotonic() - able_since


def measure_host_fault(lab, name, fault, hosts):
    """One round for each entry of `hosts`."""
    rounds = []
    return_times = []
    damage = Damage()
    for number, host in enumerate(hosts):
        writers, return_time = fail_host(lab, fault, host, f"{name}-{number}")
        lab.await_health()
        # The host has mounted anew, so that no cache hides what the storage has.
        damage = sum((writer.find_damage(host.address) for writer in writers), damage)
        rounds.append(writers)
        return_times.append(return_time)
        waits = " and ".join(f"{writer.longest_wait:.2f}" for writer in writers)
        said(f"{name}, {host.name}: blackouts {waits} s, serves again after {return_time:.1f} s")
    floating, fixed = ([writer.longest_wait for writer in writers] for writers in zip(*rounds, strict=True))
    figures = (
        f"{len(hosts)} rounds, blackout p50 {percentile(floating, 50):.2f} s, p99 {percentile(floating, 99):.2f} s; "
        f"through another host's address p50 {percentile(fixed, 50):.2f} s; "
        f"serves again p50 {percentile(return_times, 50):.1f} s, max {max(return_times):.1f} s; "
        f"{describe_damage(damage, [writer for writers in rounds for writer in writers])}"
    )
    return Result(name, figures, damage == Damage())


def measure_mds_loss(lab, count: int, is_loaded: bool) -> Result:
    rounds = lose_hosts_with_mds(lab, count)
    delays = [each.delay for each in rounds]
    damage = sum((each.damage for each in rounds), Damage())
    figures = (
        f"{count} rounds, handles back p50 {percentile(delays, 50):.2f} s, max {max(delays):.2f} s after the standby "
        f"is active; no call hangs; {describe_damage(damage, [writer for each in rounds for writer in each.writers])}"
    )
    return Result("mds-loss", figures, damage == Damage() and (is_loaded or max(delays) <= STANDBY_DELAY_LIMIT))


def measure_outage(lab, name, seconds, begin, end):
    """An outage that hits all hosts alike, while clients of all nodes write and lock one file."""
    blocklist = lab.ceph.blocklist()
    incarnations = lab.incarnations()
    file_name = f"{name}-{seconds}"
    writers = [LockingWriter(file_name, addresses_from(lab, host), index) for index, host in enumerate(lab.hosts)]
    for writer in writers:
        writer.start()
        writer.await_writes()
    begin()
    time.sleep(seconds)
    end()
    for writer in writers:
        writer.await_writes()
    for writer in writers:
        writer.finish()
    lab.await_health()
    damage = sum((writer.find_damage(lab.hosts[0].address) for writer in writers), Damage())
    evicted = len(lab.ceph.blocklist() - blocklist)
    restarted = len(lab.incarnations() - incarnations)
    figures = (
        f"evicted mounts {evicted}, restarted nodes {restarted}; "
        f"longest wait {max(writer.longest_wait for writer in writers):.1f} s; {describe_damage(damage, writers)}"
    )
    return Result(f"{name} {seconds} s", figures, damage == Damage() and not evicted and not restarted)


def measure_stall(lab, name, seconds):
    def send(number):
        return lambda: lab.ceph.host.signal_program(STALLED_DAEMONS[name], number)

    return measure_outage(lab, name, seconds, send(signal.SIGSTOP), send(signal.SIGCONT))


def measure_network_outage(lab):
    def set_links(state):
        for host in lab.hosts:
            host.set_link(state)

    return measure_outage(
        lab, "network-outage", NETWORK_OUTAGE_SECONDS, lambda: set_links("down"), lambda: set_links("up")
    )


def own_address_towards(host):
    return re.search(r" src (\S+)", run("ip", "route", "get", host.address))[1]


def check_forbidden_snapshot(lab) -> None:
    """Ceph refuses a snapshot inside a subvolume with the same error as one that the file system forbids."""
    lab.ceph.host.run(f"ceph fs set {FILE_SYSTEM} allow_new_snaps false")
    message = lab.hosts[0].run("holdfast snapshot create", check=False).stderr
    lab.ceph.host.run(f"ceph fs set {FILE_SYSTEM} allow_new_snaps true")
    if "inside a subvolume" not in message or "capabilities" in message:
        raise AssertionError(f"a forbidden snapshot is reported as: {message}")


def take_shadow_copies(lab):
    first = lab.hosts[0]
    first.run(f"install -d -o holdfast -g holdfast /srv/holdfast/{VSS_SHARE}")
    first.run(f"holdfast share add {VSS_SHARE} --path {VSS_SHARE}")
    first.run(f"echo {PASSWORD} | holdfast user add operator --sid S-1-5-21-1-2-3-500 --group S-1-5-32-544")
    servers = [(host.address, 445, "operator", PASSWORD) for host in lab.hosts]
    write(Smbclient(*servers[2], VSS_SHARE), "new", "acknowledged")
    # With the mount goes every size that the metadata server has not recorded.
    HOST_FAULTS["mount-death"].begin(lab, lab.hosts[2])
    content = first.run(f"cd /srv/holdfast/.snap; mkdir now; cat now/{VSS_SHARE}/new; rmdir now").stdout
    assert content == "acknowledged", f"a snapshot after the loss of a mount has {content!r}"
    until("the third host serves again", lambda: serves(lab.hosts[2].address), RETURN_LIMIT)
    lab.await_health()
    check_failover(servers, lambda: first.service.signal(signal.SIGKILL))
    until(f"{first.name} serves again", lambda: serves(first.address), RETURN_LIMIT)
    lab.await_health()
    check_samba_clients(servers[1])
    first.run("holdfast snapshot list-sets | cut -d ' ' -f 1 | xargs -rn 1 holdfast snapshot delete-set --yes")
    until("all snapshots are deleted", lambda: not first.run("ls /srv/holdfast/.snap").stdout, RETURN_LIMIT)
    check_forbidden_snapshot(lab)
    return Result("snapshots", "a shadow copy set is finished after the loss of its node; Samba's clients pass", True)


def fill_limited_share(lab):
    first = lab.hosts[0]
    first.run("install -d -o holdfast -g holdfast /srv/holdfast/limited")
    first.run(f"holdfast share add limited --path limited --size-limit {LIMIT}")
    check_size_limit([Smbclient(host.address, 445, USER, PASSWORD, "limited") for host in lab.hosts])
    # The kernel client reaches the host through the lab's own address.
    run("sysctl", "-w", "net.ipv4.ip_forward=1")
    first.run(f"ip route add {LINK}.0/24 via {own_address_towards(first)}")
    check_size_on_mount(first.address, f"username={USER},password={PASSWORD}")
    restore_lost_quota(lab)
    check_home_limits(lambda line: lab.hosts[1].run(line).stdout, first.address)
    return Result("size-limit", "every node shows the limit and refuses a write beyond it; a lost quota returns", True)


def restore_lost_quota(lab):
    first, second, third = lab.hosts
    attribute = '"/srv/holdfast/limited", "ceph.quota.max_bytes"'

    def quota():
        return int(second.run(f"python3 -c 'import os; print(int(os.getxattr({attribute})))' || echo 0").stdout)

    assert "is enforced" in third.run("holdfast share set limited --size-limit 64MiB").stdout
    first.run(f"""python3 -c 'import os; os.setxattr({attribute}, b"0")'""")
    until("the quota is back", lambda: quota() == 64 << 20, 30)
    third.run("holdfast share set limited --size-limit none")
    until("the quota is removed", lambda: quota() == 0, 30)


def follow_manual(lab):
    """docs/cephfs.md, Test the failover"""
    first, second, _ = lab.hosts
    findings = first.run(manual("cephfs.md", "holdfast doctor"), check=False).stdout
    # What doctor thinks of this machine's disk and load is not judged.
    failures = re.findall(r"^FAIL +(?:volume|fence).*", findings, re.MULTILINE)
    if failures or not re.search(r"^ok +.*fence", findings, re.MULTILINE):
        print(findings)
        yield Result("doctor", "; ".join(failures) or "the fence was not tested", False)
    else:
        yield Result("doctor", "volume and fence pass", True)
    fault = HostFault(lambda *_: by("cephfs.md", first, "holdfast node fence 2 --yes"))
    yield measure_host_fault(lab, "fenced-by-hand", fault, [second])

    def try_drill():
        """It is refused until the node that was just fenced is in service again."""
        done = first.run("holdfast drill --yes --wait 50", check=False)
        return "needs all nodes" not in done.stderr and done

    drill = until("the drill runs", try_drill)
    verdict = re.search(r"^(?:PASSED|FAILED): (.*)", drill.stdout, re.MULTILINE)
    yield Result("drill", verdict[1] if verdict else drill.stderr.strip(), drill.returncode == 0)
    lab.await_health()


def verify(lab, seconds):
    servers = ",".join(host.address for host in lab.hosts)
    command = [binary(), "verify", f"//{servers}/{SHARE}", "--user", USER, "--seconds", str(seconds), "--seed", "1"]
    done = subprocess.run(command, input=f"{PASSWORD}\n", stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    tallies = re.findall(r"^\d+ s: ([1-9]\d* histories passed.*)", done.stdout, re.MULTILINE)
    # Single histories are too hard for the judge, or too slow on a busy machine.
    if done.returncode in (0, VERIFY_NOT_DECIDED) and tallies:
        return Result("verify", f"no wrong answer; {tallies[-1]}", True)
    print(done.stdout)
    return Result("verify", done.stdout.strip().splitlines()[-1], False)


def run_experiment(lab, name, arguments):
    if name == "requests":
        yield from (Result(*figures) for figures in measure_requests(lab))
    elif name == "manual":
        yield from follow_manual(lab)
    elif name == "size-limit":
        yield fill_limited_share(lab)
    elif name == "snapshots":
        yield take_shadow_copies(lab)
    elif name in HOST_FAULTS:
        # Each fault begins with another host, so that short runs hit all of them.
        first = EXPERIMENTS.index(name) + 1
        hosts = [lab.hosts[(first + number) % len(lab.hosts)] for number in range(arguments.rounds)]
        yield measure_host_fault(lab, name, HOST_FAULTS[name], hosts)
    elif name in STALLED_DAEMONS:
        yield from (measure_stall(lab, name, seconds) for seconds in arguments.stall_seconds)
    elif name == "network-outage":
        yield measure_network_outage(lab)
    elif name == "mds-loss":
        yield measure_mds_loss(lab, arguments.rounds, arguments.loaded)
    elif name == "speed":
        yield from (Result(workload, figures, True) for workload, figures in measure_speed(lab))
    else:
        yield verify(lab, arguments.verify_seconds)


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--short", action="store_true", help="1 round, stalls of 8 s, 10 s of verify, no speed")
    parser.add_argument(
        "--only", nargs="+", choices=EXPERIMENTS, default=EXPERIMENTS, metavar="NAME", help="%(choices)s"
    )
    parser.add_argument("--rounds", type=int, default=25, metavar="N", help="of each fault of a host (default: 25)")
    parser.add_argument("--loaded", action="store_true", help="the machine is busy: do not judge times")
    parser.add_argument("--stall-seconds", type=int, nargs="+", default=[8, 30, 120], help="default: 8 30 120")
    parser.add_argument("--verify-seconds", type=int, default=1200, help="default: 1200")
    parser.add_argument("--logs", type=pathlib.Path, metavar="DIR", help="keep the logs of all hosts there")
    if parser.parse_args().short:
        parser.set_defaults(rounds=1, loaded=True, stall_seconds=[8], verify_seconds=10, only=EXPERIMENTS[:-1])
    arguments = parser.parse_args()
    if min(arguments.rounds, arguments.verify_seconds, *arguments.stall_seconds) < 1:
        parser.error("rounds and seconds must be at least 1")
    return arguments


def main():
    arguments = parse_arguments()
    results = []
    with open_lab(arguments.logs) as lab:
        for name in arguments.only:
            for result in run_experiment(lab, name, arguments):
                said(f"{result.name}: {result.figures}")
                results.append(result)
        print()
        for result in results:
            print(f"{'ok  ' if result.has_passed else 'FAIL'}  {result.name:<20}  {result.figures}")
        if failures := [f"{result.name}: {result.figures}" for result in results if not result.has_passed]:
            raise AssertionError("; ".join(failures))
    return 0


if __name__ == "__main__":
    sys.exit(main())
