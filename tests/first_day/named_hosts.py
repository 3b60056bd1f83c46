"""Hosts with DNS names. A node whose address changes, and whose name stays, rejoins by itself. Takes root.

Each host has its own /etc/hosts in place of a name server.
"""

import json

from guided_setup import CONFIGURATION, FENCE, first_line_of_status, refused, set_up, three_hosts

# isort: split
from first_day import said
from hosts import NETWORK, run, until
from setup_commands import join_lines

PORT = 14451


def name(host):
    return f"{host.name}.example.org"


def publish_names(site):
    for host in site.hosts.values():
        records = {name(other): other.address for other in site.hosts.values()}
        if host.number == 2:
            # As Debian's installer writes it.
            records[name(host)] = "127.0.1.1"
        host.file("/etc/hosts").write_text("".join(f"{address} {name}\n" for name, address in records.items()))


def set_address(host, number):
    run("ip", "-n", host.name, "addr", "del", f"{host.address}/24", "dev", "eth0")
    host.address = f"{NETWORK}.{number}"
    run("ip", "-n", host.name, "addr", "add", f"{host.address}/24", "dev", "eth0")
    publish_names(host.site)


def wait_for_cluster(site):
    """Until every node is healthy, and knows the name and the present address of each."""
    expected = [(name(host), f"{host.address}:{PORT}", "live") for host in site.hosts.values()]
    for host in site.hosts.values():

        def is_current(host=host):
            nodes = json.loads(host.run("holdfast status --json", check=False).stdout or "{}").get("nodes", [])
            return [(node["dns_name"], node["peer_address"], node["standing"]) for node in nodes] == expected

        until(f"{host.name} knows {expected}", is_current)
    until("all is well", lambda: first_line_of_status(site.hosts[1]) == "OK: All nodes are healthy.")


def set_up_by_names(site):
    first, second, third = site.hosts.values()
    for host in site.hosts.values():
        host.file("/etc/nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        # This fence only records its call. One that turned hosts off would hide whether a running node moves.
        fence = '#!/bin/sh\necho "$HOLDFAST_DNS_NAME $HOLDFAST_PEER_ADDRESS" >>/srv/holdfast/fenced\n'
        host.file("/usr/local/sbin/holdfast-fence").write_text(fence)
    publish_names(site)
    setup = f"holdfast setup --peer {name(second)} --peer {name(third)} {FENCE}"
    refused(first, f"{setup} --peer host4.example.org --yes", "cannot resolve host4.example.org")
    refused(first, f"{setup} --address {name(second)} --yes", "which is not an address of this host")
    lines = join_lines(set_up(first, setup))
    for host in (second, third):
        set_up(host, lines[name(host)])
    for host in site.hosts.values():
        assert NETWORK not in host.file(CONFIGURATION).read_text()
    wait_for_cluster(site)
    first.run("holdfast user add jane && holdfast share add projects --path=", "secret\n")
    said("setup and join keep the names")


def check_move_of_lost_host(site):
    host = site.hosts[2]
    host.power_off()
    fenced = site.storage / "fenced"
    expected = f"{name(host)} {host.address}:{PORT}\n"
    until("the fence gets the name and the address", lambda: fenced.exists() and expected in fenced.read_text())
    host.power_on()
    set_address(host, 12)
    host.start()
    wait_for_cluster(site)
    said("a host that returns with another address rejoins")


def check_move_of_running_leader(site):
    host = site.hosts[json.loads(site.hosts[1].run("holdfast status --json").stdout)["leader"]]
    set_address(host, 20 + host.number)
    wait_for_cluster(site)
    status = site.hosts[1].run("holdfast status").stdout
    assert f"{name(host)} ({host.address}:445)" in status, status
    (site.scratch / "plan.txt").write_text("the plan")
    until("a client writes", lambda: site.smbclient("put plan.txt", host.address, check=False).returncode == 0)
    said("a running node whose address changes rejoins")


def check_move_of_name(site):
    """The old address still works, so only the node itself can notice the change."""
    host = site.hosts[1]
    fenced = (site.storage / "fenced").read_text()
    old, host.address = host.address, f"{NETWORK}.31"
    run("ip", "-n", host.name, "addr", "add", f"{host.address}/24", "dev", "eth0")
    publish_names(site)
    wait_for_cluster(site)
    assert f"has moved from {old} to {host.address}" in host.log(), host.log()
    assert f"{name(host)} {old}:" not in (site.storage / "fenced").read_text().removeprefix(fenced)
    said("a node follows its name to another address of its host, without a fence")


def check_failure_of_name_service(site):
    first, second, third = site.hosts.values()
    for host in (first, second):
        host.file("/etc/hosts").write_text("")
    runs = first.service.runs
    earlier_log = first.log()
    third.stop()
    until("the failure is logged", lambda: "the node keeps its address" in first.log().removeprefix(earlier_log))
    third.start()
    wait_for_cluster(site)
    assert first.service.runs == runs, first.log()
    said("nodes that cannot resolve names keep the last addresses")


def main():
    with three_hosts() as site:
        set_up_by_names(site)
        check_move_of_lost_host(site)
        check_move_of_running_leader(site)
        check_move_of_name(site)
        check_failure_of_name_service(site)


if __name__ == "__main__":
    main()
