"""Sets a cluster up on the hosts of a lab site, by the words of the manual."""

import re

from first_day import begin_with_token, by, configure, manual, said, token_for
from hosts import ROOT, until
from setup_commands import install_systemctl, is_start_due, join_lines, run_setup_command
from writer import PASSWORD, serves

NODES = (1, 2, 3)
CONFIGURATION = "/etc/holdfast/holdfast.toml"
HEALTH_LIMIT = 300


def manual_block(page, text):
    """The one code block of a page that contains `text`."""
    blocks = re.findall(r"^```\w*\n(.*?)^```$", (ROOT / "docs" / page).read_text(), re.MULTILINE | re.DOTALL)
    found = [block for block in blocks if text in block]
    if len(found) != 1:
        raise AssertionError(f"docs/{page} has {len(found)} blocks with: {text}")
    return found[0]


def write_configuration(host, fence_section):
    """The file of the package, with the host's addresses and this section in place of the fence command."""
    configure(host, NODES)
    path = host.file(CONFIGURATION)
    path.write_text(re.sub(r"^\[fence\]\ncommand = .*\n", "", path.read_text(), flags=re.MULTILINE) + fence_section)


def bootstrap_cluster(hosts, start_services):
    """docs/setup.md, First start"""
    by("setup.md", hosts[0], "chown holdfast: /srv/holdfast")
    initialize_nodes(hosts, start_services)
    add_user_and_share(hosts)


def initialize_nodes(hosts, start_services):
    first, *others = hosts
    for host in hosts:
        by("setup.md", host, "holdfast config check")
    by("setup.md", first, "holdfast cluster init --authority /root/authority")
    manual("setup.md", "systemctl enable --now --no-block holdfast")
    start_services(first)
    for host in others:
        begin_with_token(host, token_for("setup.md", first, host.number, host.number))
        start_services(host)


def run_guided_setup(hosts, start_services):
    """docs/first-cluster.md, for storage that has a built-in fence"""
    peers = "".join(f" --peer {host.address}" for host in hosts[1:])
    set_up_and_join(hosts, f"holdfast setup --console{peers}", start_services)
    add_user_and_share(hosts)


def set_up_and_join(hosts, setup_line, start_services):
    def start_enabled_units():
        for host in filter(is_start_due, hosts):
            start_services(host)

    first, *others = hosts
    for host in hosts:
        install_systemctl(host)
    lines = join_lines(run_setup_command(first, setup_line, start_enabled_units))
    for host in others:
        run_setup_command(host, lines[host.address], start_enabled_units)


def add_user_and_share(hosts):
    first = hosts[0]
    for host in hosts:
        host.service.wait(HEALTH_LIMIT)
    by("setup.md", first, "holdfast user add jane", f"{PASSWORD}\n")
    by("setup.md", first, "holdfast share add projects --path /")
    await_health(hosts)
    said("three nodes serve")


def await_health(hosts):
    for host in hosts:
        until(f"{host.name} serves", lambda address=host.address: serves(address), HEALTH_LIMIT)
