"""Shares are renamed with all that belongs to them, and their removal says what it drops."""

import pytest
from holdclient import status_of
from smbprotocol.exceptions import BadNetworkName, SMBResponseException

from .cluster import Cluster
from .share_clients import SHARE, USER
from .waiting import until

STATUS_NETWORK_NAME_DELETED = 0xC00000C9


@pytest.fixture
def node(new_cluster) -> Cluster:
    cluster = new_cluster(nodes=(1,))
    cluster.create()
    cluster.add_share("--path", "files", "--create-directory", "--encrypt", "--recycle-days", "7")
    cluster.administer(1, "share", "allow", SHARE, USER, "--change")
    return cluster


def exported_shares(cluster: Cluster) -> str:
    path = cluster.directory / "settings.toml"
    path.unlink(missing_ok=True)
    cluster.administer(1, "cluster", "export", path)
    return path.read_text().partition("[[share]]")[2]


def expect_ended_share(client) -> None:
    with pytest.raises(SMBResponseException) as refusal:
        client.open("file")
    assert status_of(refusal.value) == STATUS_NETWORK_NAME_DELETED


def test_a_renamed_share_keeps_everything_and_its_old_name_ends(node):
    client = node.client(1)
    handle = client.open("file")
    handle.write(0, b"kept")
    for options in ([], ["--dry-run"]):
        assert "is in use" in node.run(1, "share", "rename", SHARE, "plans", *options).stderr
    handle.close()
    before = exported_shares(node)
    until("the close is logged", lambda: node.run(1, "share", "rename", SHARE, "plans", "--dry-run").returncode == 0)
    assert exported_shares(node) == before

    node.administer(1, "share", "rename", SHARE.upper(), "plans")
    assert exported_shares(node) == before.replace(f'"{SHARE}"', '"plans"')
    expect_ended_share(client)
    with pytest.raises(BadNetworkName):
        node.client(1)
    node.kill(1)
    node.start(1)
    node.await_verdict([1], "OK")
    assert node.client(1, share="plans").open("file").read(0, 4) == b"kept"


def test_a_rename_refuses_bad_names_and_names_dfs_links(node):
    link = rf"old=\\files\{SHARE}"
    node.administer(1, "share", "add", "root", "--path", "root", "--create-directory", "--dfs-link", link)
    for name, new_name, reason in (
        ("absent", "new", 'there is no share "absent"'),
        (SHARE, "ROOT", 'share "ROOT" already exists'),
        (SHARE, "IPC$", "IPC$"),
        (SHARE, "a/b", "a share's name"),
        (SHARE, "", "a share's name"),
    ):
        done = node.run(1, "share", "rename", name, new_name)
        assert done.returncode == 1 and reason in done.stderr, done
    assert "DFS" not in node.administer(1, "share", "rename", SHARE, SHARE.title()).stdout
    assert 'DFS link "old" in share "root"' in node.administer(1, "share", "rename", SHARE, "plans").stdout


def test_a_removal_says_what_it_drops(node):
    client = node.client(1)
    for options in (["--dry-run"], []):
        output = node.administer(1, "share", "remove", SHARE, *options).stdout
        for part in ('stay in "files"', f"{USER} (allowed)", "encrypt = true; recycle_days = 7.", "recycle bin"):
            assert part in output
    expect_ended_share(client)
