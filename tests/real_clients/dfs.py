"""smbclient, smbprotocol and the Linux kernel client follow DFS links from one node to a share on another one.

Referrals name no port, so the cluster listens on port 445 in a network namespace of its own. Needs root."""

import pathlib
import re
import sys

TESTS = pathlib.Path(__file__).resolve().parents[1]
# The script smbclient.py in this directory would hide the module of smbprotocol.
sys.path[:] = [*sys.path[1:], sys.path[0]]
import smbclient

sys.path[:0] = [str(TESTS / "clients"), str(TESTS / "linux_client")]
import runner
from administration import attempt, expect_status, holdfast, volume_of, wait_until
from devcluster import DevCluster
from linux_client import LinuxClient, lacks
from mounts import enter_own_network
from smbtools import Smbclient

# No node of the cluster has this address.
ABSENT_SERVER = "127.0.0.9"
ON_MOUNT = """
mount -t cifs "$0" /mnt -o "$1"
ls /mnt | grep -x archive
grep -x hello /mnt/archive/2024/greeting /mnt/teams/sales/greeting
echo written >/mnt/teams/sales/by-kernel
echo local >/mnt/teams/new
mv /mnt/teams/new /mnt/teams/by-kernel
"""


def add_namespace(cluster):
    volume = volume_of(cluster)
    (volume / "company/teams").mkdir(parents=True)
    (volume / "store/2024").mkdir(parents=True)
    (volume / "store/2024/greeting").write_text("hello\n")
    store = rf"\\{cluster.address(2)}\store"
    links = [f"archive={store}", rf"teams/sales={store}\2024", rf"mirrored=\\{ABSENT_SERVER}\store,{store}"]
    holdfast(cluster, "share", "add", "store", "--path", "store")
    holdfast(cluster, "share", "add", "company", "--path", "company", *(f"--dfs-link={link}" for link in links))


def client(cluster, node=1):
    return Smbclient(cluster.address(node), cluster.port, cluster.user, cluster.password, "company")


def smbclient_follows_links(cluster):
    company = client(cluster)
    assert re.search(r"archive +Dr", company.do("ls"))
    for path in ("ARCHIVE/2024", "teams/sales"):
        assert "hello" in company.do(f"get {path}/greeting -"), path
    assert "hello" in attempt(company, "get mirrored/2024/greeting -")
    company.do(f"put {__file__} own", "rename own teams/own", "cd teams/sales", f"put {__file__} linked")
    assert (volume_of(cluster) / "company/teams/own").exists()
    assert (volume_of(cluster) / "store/2024/linked").exists()
    expect_status(company, "rename teams groups", "ACCESS_DENIED")


def smbprotocol_follows_links(cluster):
    smbclient.ClientConfig(username=cluster.user, password=cluster.password)
    root = rf"\\{cluster.address(1)}\company"
    try:
        assert sorted(smbclient.listdir(root)) == ["archive", "mirrored", "teams"]
        with smbclient.open_file(rf"{root}\teams\sales\greeting") as file:
            assert file.read() == "hello\n"
    finally:
        smbclient.reset_connection_cache()


def the_kernel_follows_links(cluster):
    options = f"vers=3.1.1,username={cluster.user},password={cluster.password}"
    with LinuxClient("sh", "-ec", ON_MOUNT, f"//{cluster.address(1)}/company", options) as kernel:
        assert kernel.wait(300) == 0
    assert (volume_of(cluster) / "store/2024/by-kernel").read_text() == "written\n"
    assert (volume_of(cluster) / "company/teams/by-kernel").read_text() == "local\n"


def a_removed_link_frees_its_name_on_other_nodes(cluster):
    holdfast(cluster, "share", "set", "company", "--dfs-link", "archive=none")
    wait_until("the link is gone", lambda: "archive" not in client(cluster, 3).do("ls"))
    client(cluster, 3).do("mkdir archive")
    assert (volume_of(cluster) / "company/archive").is_dir()


def main():
    enter_own_network()
    tests = [smbclient_follows_links, smbprotocol_follows_links]
    if lacking := lacks():
        print(f"the kernel client is left out: {lacking}")
    else:
        tests.append(the_kernel_follows_links)
    tests.append(a_removed_link_frees_its_name_on_other_nodes)
    cluster = DevCluster()
    cluster.port = 445
    with cluster:
        add_namespace(cluster)
        return runner.run_each(tests, cluster, cluster) > 0


if __name__ == "__main__":
    sys.exit(main())
