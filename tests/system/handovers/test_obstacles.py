"""What cannot move gets the stop without a handover, and the administrator learns why."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..booted.client import new_client
from ..booted.network import FLOATING_ADDRESS
from ..cluster import NODES
from ..processes import spawn
from ..programs.floating_share import FloatingShare, Storage, SwitchWithoutHandovers
from ..share_clients import PASSWORD, SHARE, USER, VOLATILE
from ..waiting import until
from .site import GuardedSwitch, count_handovers, logs_of

pytestmark = [pytest.mark.root, pytest.mark.slow]

SHORT_GRACE = "[timers]\ndrain_grace_ms = 1000"


def drain_with_open_file(share, address=FLOATING_ADDRESS):
    holder = share.holder()
    client = new_client().connect(address)
    share.cluster.exits.callback(client.drop)
    client.open("held", **VOLATILE)
    return share.cluster.administer(holder, "node", "drain", holder)


def test_the_setting_selects_the_stop_without_a_handover(new_cluster):
    share = FloatingShare(new_cluster(hosts=SwitchWithoutHandovers), Storage.SHARED, SHORT_GRACE)
    assert f"cut off {USER}" in drain_with_open_file(share).stderr
    assert count_handovers(share.cluster) == 0


def test_a_client_of_the_own_address_of_a_node_is_named(new_cluster):
    share = FloatingShare(new_cluster(hosts=GuardedSwitch), Storage.SHARED, SHORT_GRACE)
    drain = drain_with_open_file(share, share.cluster.hosts.address(share.holder()))
    assert f"cut off {USER}" in drain.stderr and "it uses the node's own address" in drain.stderr


def test_no_key_goes_to_a_node_that_takes_no_connections(new_cluster):
    share = FloatingShare(new_cluster(hosts=GuardedSwitch), Storage.SHARED, SHORT_GRACE)
    cluster = share.cluster
    for node in set(NODES) - {share.holder()}:
        cluster.stop(node)
        cluster.config(node).write_text("[smb]\nhandover = false\n" + cluster.config(node).read_text())
        cluster.start(node)
        share.await_service()
    drain = drain_with_open_file(share)
    assert f"cut off {USER}" in drain.stderr and "it takes no such connections" in drain.stderr


def test_a_client_that_reads_nothing_moves_with_its_unread_responses(share):
    with (share.cluster.volume / "zeros").open("wb") as file:
        file.truncate(256 << 20)
    command = ["smbclient", f"//{FLOATING_ADDRESS}/{SHARE}", "-U", f"{USER}%{PASSWORD}", "-c", "get zeros -"]
    reader = spawn(share.cluster.exits, command, stdout=subprocess.PIPE)
    received = len(reader.stdout.read(1 << 20))
    holder = share.holder()
    assert "Handed over 1 connection" in share.cluster.administer(holder, "node", "drain", holder).stdout
    assert received + len(reader.stdout.read()) == 256 << 20
    until("the download ends", lambda: reader.poll() == 0)
    assert "a handover has failed" not in logs_of(share.cluster)


def test_a_node_in_a_user_namespace_says_once_that_nothing_moves(new_cluster):
    cluster = new_cluster(nodes=(1,))
    cluster.initialize(settings='[addresses]\ninterface = "eth0"')
    interface = "ip link set lo up; ip link add eth0 up type veth peer name eth1; ip link set eth1 up"
    cluster.start(1, ("unshare", "--map-root-user", "--net", "sh", "-ec", f'{interface}; exec "$@"', "sh"))
    until("the node serves", lambda: "listening for clients" in cluster.log(1).read_text())
    assert cluster.stop(1) == 0
    assert cluster.log(1).read_text().count("this host does not let connections move") == 1


def tamper_with_file(share, injection):
    """Returns a handle whose node has these system calls on its file delayed or failed."""
    cluster = share.cluster
    # The writes to other shares are synced at once.
    share.administer(
        "share", "add", "ordinary", "--path=ordinary", "--create-directory", "--not-continuously-available"
    )
    handle = new_client("ordinary").connect(FLOATING_ADDRESS).open("held", **VOLATILE)
    cluster.exits.callback(handle.client.drop)
    command = ["strace", "--follow-forks", "--output=/dev/null", f"--trace-path={cluster.volume / 'ordinary/held'}"]
    command += [f"--inject={injection}", f"--attach={cluster.processes[share.holder()].pid}"]
    assert "attached" in spawn(cluster.exits, command, stderr=subprocess.PIPE, text=True).stderr.readline()
    return handle


def test_a_connection_whose_writes_cannot_be_synced_does_not_move(new_cluster):
    share = FloatingShare(new_cluster(hosts=GuardedSwitch), Storage.SHARED, SHORT_GRACE)
    tamper_with_file(share, "fsync,fdatasync:error=EIO").write(0, b"unsynced")
    holder = share.holder()
    drain = share.cluster.run(holder, "node", "drain", holder, "--wait", 5)
    assert "its writes could not be synced" in drain.stderr and count_handovers(share.cluster) == 0


def test_a_connection_moves_only_after_its_running_request(share):
    handle = tamper_with_file(share, "ftruncate,pwrite64,pwritev,pwritev2:delay_enter=3s")
    holder = share.holder()
    writing = ThreadPoolExecutor().submit(handle.write, 0, b"slow")
    drain = share.cluster.administer(holder, "node", "drain", holder)
    assert "a request is still running" in drain.stderr and "Handed over 1 connection" in drain.stdout
    writing.result()
    assert handle.read(0, 4) == b"slow"
