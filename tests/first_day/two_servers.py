"""Two servers and an arbiter under a real systemd: from the package to a passed drill, by docs/drbd.md.

Then the owner's units are restarted, killed and stopped, and its host reboots, while a client writes. The hosts are
containers, so DRBD is a stand-in. Takes root, and Debian's `systemd-container`.
"""

import argparse
import contextlib
import ctypes
import json
import pathlib
import re
import statistics
import sys
from collections.abc import Iterator

for folder in ("clients", "lab"):
    sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / folder))

from cluster_setup import manual_block
from containers import ContainerHost
from drbd_stand_in import RESOURCE_FILE, DrbdStandIn
from first_day import FLOATING, by, manual, said
from guided_setup import set_up_at_once, three_hosts
from headlines import expect
from hosts import Site, run, until
from writer import Damage, Writer, serves

PAGE = "drbd.md"
MOUNT_POINT = "/srv/holdfast"
KILL = "systemctl kill --kill-whom=main --signal=KILL"
CLONE_NEWNET = 0x40000000


class HostWithoutSharedStorage(ContainerHost):
    def bind_options(self) -> list[str]:
        return []


def enter_network_of_switch() -> None:
    with open("/run/netns/switch") as namespace:
        assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0


def create_storage(servers: list[ContainerHost]) -> None:
    for host in servers:
        host.file(RESOURCE_FILE).write_text(manual_block(PAGE, "resource r0 {"))
        host.run(f"set -e\n{manual_block(PAGE, 'drbdadm create-md')}")
    # One kernel does not mount two XFS with the same UUID.
    servers[0].run(f"set -e\n{manual_block(PAGE, 'mkfs.xfs').replace('mkfs.xfs', 'mkfs.ext4')}")


def await_owner_and_standby(site: Site) -> tuple[ContainerHost, ContainerHost]:
    arbiter = site.hosts[3]

    def settled_volume() -> dict | None:
        listed = json.loads(arbiter.run("holdfast volume list --json", check=False).stdout or "[]")
        volumes = (it for it in listed if it["state"] == "served" and all(host["can_take"] for host in it["hosts"]))
        return next(volumes, None)

    until("all is well", lambda: arbiter.run("holdfast status", check=False).stdout.startswith("OK: "))
    number = until("the volume is served, and has its standby", settled_volume)["owner"]
    owner, standby = site.hosts[number], site.hosts[3 - number]
    assert is_mounted(owner) and not is_mounted(standby)
    return owner, standby


def is_mounted(host: ContainerHost) -> bool:
    return host.run(f"mountpoint {MOUNT_POINT}", check=False).returncode == 0


def mount_events(host: ContainerHost) -> list[str]:
    lines = host.run("journalctl --unit holdfast-mount --output cat").stdout.splitlines()
    return [line for line in lines if "mounted the volume" in line or "detached the volume" in line]


def use_and_drill(site: Site, setup_output: str) -> None:
    first = site.hosts[1]
    by("first-cluster.md", first, "holdfast user add jane", "secret\n")
    by("first-cluster.md", first, "holdfast share add projects")
    by("first-cluster.md", first, f"holdfast address add {FLOATING}")
    until("a client writes", lambda: serves(FLOATING))
    owner, standby = await_owner_and_standby(site)
    assert re.search(f"holdfast drill .*the standby, {standby.address}", setup_output), setup_output
    refusal = owner.run("holdfast drill --yes", check=False).stderr
    assert f"node {standby.number}" in refusal, refusal
    report = by(PAGE, standby, "holdfast drill --yes")
    print(report)
    assert "PASSED" in report
    said("the drill has passed")
    assert await_owner_and_standby(site) == (standby, owner)
    by(PAGE, standby, "holdfast volume move 1")
    assert await_owner_and_standby(site) == (owner, standby)


@contextlib.contextmanager
def client_writing(event: str) -> Iterator[Writer]:
    writer = Writer(event.replace(" ", "-"), [FLOATING, FLOATING])
    writer.start()
    writer.await_writes()
    yield writer
    writer.await_writes()
    writer.finish()
    damage = writer.find_damage(FLOATING)
    assert damage == Damage(), damage
    said(f"{event}: the client waited {writer.longest_wait:.2f} s, and lost nothing")


def check_volume_stays(site: Site, event: str, command: str) -> float:
    """Returns how long the client waited."""
    owner, standby = await_owner_and_standby(site)
    before = mount_events(owner)
    with client_writing(event) as writer:
        owner.run(command)
        until("the units run again", lambda: are_units_active(owner))
    assert await_owner_and_standby(site) == (owner, standby)
    assert mount_events(owner) == before, mount_events(owner)
    return writer.longest_wait


def are_units_active(host: ContainerHost) -> bool:
    return host.run("systemctl is-active holdfast holdfast-mount", check=False).stdout == "active\nactive\n"


@contextlib.contextmanager
def expecting_orderly_move(site: Site, event: str) -> Iterator[ContainerHost]:
    """Yields the owner, whose node must run again at the end of the block."""
    owner, standby = await_owner_and_standby(site)
    before = mount_events(owner)
    with client_writing(event):
        yield owner
    assert await_owner_and_standby(site) == (standby, owner)
    events = mount_events(owner)[len(before) :]
    assert len(events) == 1 and "Orderly" in events[0], events


def shut_down(host: ContainerHost) -> None:
    """The first half of a reboot. `supervise` is the second."""
    host.run("systemctl reboot", check=False)
    host.power.wait(60)
    assert FLOATING not in run("ip", "-n", host.name, "addr").stdout


def check_killed_node(site: Site, rounds: int) -> None:
    waits = [check_volume_stays(site, f"killed node, round {it + 1}", f"{KILL} holdfast") for it in range(rounds)]
    said(f"killed node: {min(waits):.2f} / {statistics.median(waits):.2f} / {max(waits):.2f} s")


def check_units(site: Site, package: pathlib.Path) -> None:
    check_volume_stays(site, "killed mount helper", f"{KILL} holdfast-mount")
    check_volume_stays(site, "restarted mount helper", "systemctl restart holdfast-mount")
    with expecting_orderly_move(site, "restart") as owner:
        owner.run("systemctl restart holdfast")
    with expecting_orderly_move(site, "stop") as owner:
        owner.run("systemctl stop holdfast")
        assert not is_mounted(owner)
        until("the client is served", lambda: serves(FLOATING))
        owner.run("systemctl start holdfast")
    with expecting_orderly_move(site, "update") as owner:
        owner.run(f"dpkg --install /root/{package.name}")
    with expecting_orderly_move(site, "reboot") as owner:
        shut_down(owner)
        owner.supervise()


def check_warnings(site: Site) -> None:
    owner, standby = await_owner_and_standby(site)
    owner.run("systemctl stop holdfast-mount")
    expect(standby, f"WARNING: Volume 1 is at risk on its owner, node {owner.number}: .*holdfast-mount")
    owner.run("systemctl start holdfast-mount")
    assert await_owner_and_standby(site) == (owner, standby)

    owner.run(f"systemd-run --unit=intruder --working-directory={MOUNT_POINT} sleep infinity")
    with client_writing("restart with a busy mount"):
        owner.run("systemctl restart holdfast")
    expect(standby, "WARNING: Volume 1 has no standby.*still in use")
    owner.run("systemctl stop intruder")
    assert await_owner_and_standby(site) == (standby, owner)


def check_shutdown_of_cluster(site: Site) -> None:
    """The owner is last, and has no quorum to hand the volume over."""
    owner, standby = await_owner_and_standby(site)
    hosts = (standby, site.hosts[3], owner)
    with client_writing("stop of all nodes"):
        for host in hosts:
            host.run("systemctl stop holdfast")
        until("the owner is demoted", lambda: "Primary" not in owner.run("drbdsetup events2 --now r0").stdout)
        assert not is_mounted(owner)
        for host in hosts:
            host.run("systemctl start --no-block holdfast")

    owner, standby = await_owner_and_standby(site)
    before = mount_events(owner)
    with client_writing("reboot of all hosts"):
        for host in (standby, site.hosts[3], owner):
            shut_down(host)
        for host in hosts:
            host.supervise()
    await_owner_and_standby(site)
    assert "detached" in mount_events(owner)[len(before)], mount_events(owner)


def check_power_cut(site: Site) -> None:
    owner, standby = await_owner_and_standby(site)
    with client_writing("power cut"):
        run("ip", "-n", "switch", "link", "set", owner.name, "down")
        owner.power_off()
    owner.power_on()
    assert await_owner_and_standby(site) == (standby, owner)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--package", type=pathlib.Path, required=True, help="file that packaging/build-deb has made")
    parser.add_argument("--debian", type=pathlib.Path, required=True, help="folder with a clean Debian and systemd")
    parser.add_argument("--rounds", type=int, default=1, help="how often the owner's node is killed")
    arguments = parser.parse_args()
    with three_hosts(arguments.package, arguments.debian, HostWithoutSharedStorage) as site:
        enter_network_of_switch()
        servers = [site.hosts[1], site.hosts[2]]
        DrbdStandIn(servers, site.scratch)
        create_storage(servers)
        output = set_up_at_once(site, manual(PAGE, "holdfast setup --peer 192.0.2.2 --arbiter 192.0.2.3 --drbd r0"))
        print(output)
        use_and_drill(site, output)
        check_killed_node(site, arguments.rounds)
        check_units(site, arguments.package)
        check_warnings(site)
        check_shutdown_of_cluster(site)
        check_power_cut(site)


if __name__ == "__main__":
    main()
