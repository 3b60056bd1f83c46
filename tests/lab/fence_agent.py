"""A takeover by Debian's `fence_ipmilan`, set up by the words of docs/fence-agents.md.

Three hosts share one directory, and each has a fake IPMI controller (ipmi_controller.py). Takes root.
"""

import pathlib
import subprocess
import sys

from lab_site import open_site, require

# isort: split
from cluster_setup import CONFIGURATION, NODES, bootstrap_cluster, manual_block, write_configuration
from first_day import said
from hosts import run, until
from writer import Damage, Writer, serves

PAGE = "fence-agents.md"
CONTROLLER_NETWORK = "198.51.100"
PASSWORD_FILE = "/etc/holdfast/ipmi-password"
IPMI_PASSWORD = "ipmi-secret"
# Debian's Python has pyghmi, and the one of the tests does not.
SYSTEM_PYTHON = "/usr/bin/python3"


def start_controller(host):
    """The controller listens on the switch, which the hosts reach without a router."""
    address = f"{CONTROLLER_NETWORK}.{host.number}"
    run("ip", "-n", "switch", "addr", "replace", f"{address}/24", "dev", "lan")
    program = pathlib.Path(__file__).with_name("ipmi_controller.py")
    return subprocess.Popen(["ip", "netns", "exec", "switch", SYSTEM_PYTHON, program, address, host.folder])


def add_route_to_controllers(host):
    host.run(f"ip route add {CONTROLLER_NETWORK}.0/24 dev eth0")


def install(host):
    host.install_holdfast()
    add_route_to_controllers(host)
    write_configuration(host, manual_block(PAGE, "fence_ipmilan"))
    host.file("/usr/local/sbin/holdfast-ipmitool").write_text(manual_block(PAGE, "exec ipmitool"))
    host.file(PASSWORD_FILE).write_text(f"{IPMI_PASSWORD}\n")
    host.run(f"chmod 755 /usr/local/sbin/holdfast-ipmitool; chown holdfast {PASSWORD_FILE}; chmod 600 {PASSWORD_FILE}")


def check_wrong_settings(host):
    good = host.file(CONFIGURATION).read_text()
    for right, wrong, expected in (
        ("lanplus", "lanpluss", 'did you mean "lanplus"?'),
        ("lanplus = true", 'privlvl = "root"', "is not one of callback, user, operator, administrator"),
        ("fence_ipmilan", "fence_ipmilam", 'there is no agent "fence_ipmilam"'),
        ("fence_ipmilan", "fence_scsi", "name an agent that switches the power"),
        ("[fence.agent]", f'[fence.agent]\nsecret_files = {{ password = "{PASSWORD_FILE}" }}', "command line"),
    ):
        host.file("/root/wrong.toml").write_text(good.replace(right, wrong))
        done = host.run("holdfast config check /root/wrong.toml", check=False)
        if done.returncode != 1 or expected not in done.stderr:
            raise AssertionError(f"{wrong} is not reported: {done}")
    said("config check reports wrong agents and parameters")


def check_status(host, observer):
    """A node that starts with a wrong password says so on other nodes, until the file is corrected."""

    def is_reported():
        return f"node {host.number}: fence: /usr/sbin/fence_ipmilan" in observer.run("holdfast status").stdout

    host.stop()
    host.file(PASSWORD_FILE).write_text("wrong\n")
    if 'action "status"' not in host.run("holdfast config check", check=False).stderr:
        raise AssertionError("config check does not report the wrong password")
    host.start()
    until("status reports the wrong password", is_reported, 120)
    host.file(PASSWORD_FILE).write_text(f"{IPMI_PASSWORD}\n")
    until("status reports no trouble", lambda: not is_reported(), 120)
    said("status reports a wrong password")


def check_takeover(hosts):
    lost, *others = hosts
    writer = Writer("document", [host.address for host in hosts])
    writer.start()
    writer.await_writes()
    lost.cut_from_peers()
    writer.await_failover()
    if lost.power.poll() is None:
        raise AssertionError("the handle has moved although its host is on")
    if not any("by command /usr/sbin/fence_ipmilan" in host.run("holdfast node status").stdout for host in others):
        raise AssertionError("no node shows the proof")
    writer.finish()
    said(f"a host without peers is turned off, and its handle moves after {writer.longest_wait:.1f} s")

    until("the agent turns the host on", (lost.folder / "power_on").exists, 120)
    lost.power_off()
    lost.reboot()
    add_route_to_controllers(lost)
    lost.start()
    until("the host serves again", lambda: serves(lost.address), 120)
    damage = writer.find_damage(lost.address)
    if damage != Damage():
        raise AssertionError(damage)
    said("the host is turned on, and serves the complete file")


def main():
    require({"fence_ipmilan": "fence-agents", "ipmitool": "ipmitool", "fakebmc": "python3-pyghmi", "nft": "nftables"})
    with open_site() as site:
        hosts = [site.host(number) for number in NODES]
        # They end with the site's PID namespace.
        controllers = [start_controller(host) for host in hosts]
        for host in hosts:
            install(host)
        until("the controllers answer", lambda: hosts[0].run("holdfast config check", check=False).returncode == 0)
        check_wrong_settings(hosts[0])
        bootstrap_cluster(hosts, lambda host: host.start())
        check_status(hosts[2], hosts[0])
        check_takeover(hosts)
        if any(IPMI_PASSWORD in host.log() for host in hosts):
            raise AssertionError("the password is in a log")
        if any(controller.poll() is not None for controller in controllers):
            raise AssertionError("a controller has crashed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
