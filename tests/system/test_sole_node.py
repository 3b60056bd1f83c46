"""What the only node of a cluster may do, because no other one relies on it."""

import re

import pytest

from .processes import free_ports

pytestmark = pytest.mark.root


def test_init_is_repeatable_until_the_node_has_run(new_loop_node):
    node = new_loop_node("xfs")
    node.cluster.configure()
    first, second = (re.search(r"of cluster (\S+):", node.command("cluster", "init"))[1] for _ in range(2))
    assert first == second
    node.start()
    node.command("user", "add", "jane", input="secret\n")
    node.stop_and_unmount()
    node.mount()
    assert node.attempt("cluster", "init").returncode == 1
    node.start()
    assert "jane" in node.command("user", "list")


def test_recover_records_a_new_address(new_loop_node):
    node = new_loop_node("xfs").create_with_share()
    node.stop_and_unmount()
    node.mount()
    assert "nothing to recover" in node.attempt("cluster", "recover").stdout
    settings, address = node.config.read_text(), f"127.0.0.2:{free_ports(1)[0]}"
    node.config.write_text(settings.replace(re.search('address = "(.*)"', settings)[1], address))
    assert "run `holdfast cluster recover`" in node.attempt("serve").stdout
    node.command("cluster", "recover")
    node.start()
    assert address in node.command("status", "--json")
    assert "jane" in node.command("user", "list")
