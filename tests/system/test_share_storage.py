"""The directories and quotas of shares follow the log, and `status` says where they do not."""

from pathlib import Path

import pytest

from .loop_node import NODE, LoopNode
from .processes import run
from .quotas import (
    MIB,
    NOBODY,
    RESTORED_WITHIN_SECONDS,
    apply,
    await_finding,
    await_no_share_finding,
    can_write,
    findings,
    quota_of,
    start_service,
    start_without_root,
    store,
)
from .waiting import wait_until

pytestmark = pytest.mark.root


@pytest.fixture
def node(new_loop_node) -> LoopNode:
    return start_without_root(new_loop_node("btrfs"))


def test_the_service_follows_apply_and_leaves_foreign_quotas_alone(node):
    start_service(node.cluster)
    data = node.volume / "data"
    said = apply(node, name="data", path="data", size_limit="8MiB")
    assert 'the subvolume "data" is created' in said and "warning" not in said, said
    assert (data.stat().st_ino, data.stat().st_uid, quota_of(data)) == (256, NOBODY, 8 * MIB)
    apply(node, name="data", path="data", size_limit="16MiB")
    assert quota_of(data) == 16 * MIB

    node.command("share", "add", "own")
    run("btrfs", "qgroup", "limit", "5M", node.volume / "own")
    node.command("share", "add", "inner", "--path", "data/inner", "--create-directory")
    assert (data / "inner").stat().st_ino != 256
    assert "share convert" in node.attempt("share", "set", "inner", "--size-limit", "2MiB").stdout
    node.command("share", "remove", "data")
    assert (quota_of(data), quota_of(node.volume / "own")) == (None, 5 * MIB)


@pytest.mark.slow
def test_a_lost_quota_is_reported_and_returns(node):
    data = node.volume / "data"
    assert "is enforced" in node.command("share", "add", "data", "--size-limit", "8MiB")
    run("btrfs", "qgroup", "limit", "none", data)
    await_finding(node, "NOT enforced: it has no quota, and no maintenance service runs")
    start_service(node.cluster)
    await_no_share_finding(node)
    assert not can_write(data, 12)

    def make_anew() -> None:
        data.rename(node.volume / "former")
        run("btrfs", "subvolume", "create", data)

    def make_inconsistent() -> None:
        run("btrfs", "qgroup", "create", "1/1", node.volume)
        store(data / "file", 1)
        run("btrfs", "subvolume", "snapshot", data, node.volume / "copy")
        run("btrfs", "qgroup", "assign", "--no-rescan", data, "1/1", node.volume)
        assert not is_restored()

    uuid = run("findmnt", "--noheadings", "--output", "UUID", node.volume).strip()
    uuid = uuid or run("blkid", "--probe", "--output", "value", "--match-tag", "UUID", node.image).strip()
    inconsistent = Path(f"/sys/fs/btrfs/{uuid}/qgroups/inconsistent")

    def is_restored() -> bool:
        return inconsistent.exists() and inconsistent.read_text() == "0\n" and quota_of(data) == 8 * MIB

    for sabotage in (
        lambda: run("btrfs", "qgroup", "limit", "100M", data),
        lambda: run("btrfs", "quota", "disable", node.volume),
        make_anew,
        make_inconsistent,
    ):
        sabotage()
        wait_until("the quota is back", is_restored, RESTORED_WITHIN_SECONDS, 0.25)
    assert not can_write(data, 12)
    await_no_share_finding(node)


@pytest.mark.slow
def test_a_first_limit_that_is_exceeded_waits_and_a_full_share_is_reported(node):
    start_service(node.cluster)
    data = node.volume / "data"
    node.command("share", "add", "data")
    store(data / "file", 19)
    said = apply(node, name="data", path="data", size_limit="10MiB")
    assert "NOT enforced" in said and "holds 19 MiB already" in said, said
    assert "holds 19 MiB already" in findings(node) and can_write(data, 2)

    assert "is full" in node.attempt("share", "set", "data", "--size-limit", "10MiB").stdout
    assert quota_of(data) == 10 * MIB and 'share "data" is full' in findings(node)
    node.command("share", "set", "data", "--size-limit", "20MiB")
    assert 'share "data" is nearly full' in findings(node)
    (data / "file").unlink()
    run("sync", "-f", data)
    await_no_share_finding(node)


@pytest.mark.slow
def test_a_missing_directory_is_reported_and_no_link_in_its_place_is_followed(node):
    start_service(node.cluster)
    data = node.volume / "data"
    node.command("share", "add", "data", "--size-limit", "8MiB")
    run("btrfs", "subvolume", "delete", data)
    await_finding(node, 'share "data" has lost its directory')
    assert "there is no directory" in apply(node, name="data", path="data", size_limit="9MiB")
    node.command("maintenance", "reconcile")
    assert not data.exists()

    run("btrfs", "subvolume", "create", node.volume / "other")
    data.symlink_to("other")
    node.command("maintenance", "reconcile")
    assert quota_of(node.volume / "other") is None


@pytest.mark.slow
def test_a_limit_on_storage_without_quotas_is_reported(new_loop_node):
    node = new_loop_node("xfs").create()
    start_service(node.cluster)
    assert "NOT enforced" in node.attempt("share", "add", "data", "--size-limit", "8MiB").stdout
    await_finding(node, "Mount it with the option prjquota")
    node.command("share", "set", "data", "--size-limit", "none")
    assert "share" not in findings(node)


@pytest.mark.slow
def test_the_service_of_another_host_sets_the_quota_of_shared_storage(new_cluster):
    cluster = new_cluster()
    LoopNode(cluster, "btrfs", 300 * MIB)
    cluster.create()
    start_service(cluster, 3)
    cluster.administer(2, "share", "add", "data", "--size-limit", "8MiB")
    data = cluster.volume / "data"
    assert quota_of(data) == 8 * MIB
    run("btrfs", "qgroup", "limit", "none", data)
    wait_until("the quota is back", lambda: quota_of(data) == 8 * MIB, RESTORED_WITHIN_SECONDS, 0.25)
    cluster.administer(1, "share", "set", "data", "--size-limit", "16MiB")
    assert quota_of(data) == 16 * MIB

    # Without a quorum, node 3 has no lease, and its service must change nothing.
    cluster.kill(1)
    cluster.kill(2)
    cluster.await_verdict([3], "CRITICAL")
    run("btrfs", "qgroup", "limit", "none", data)
    assert cluster.run(3, "maintenance", "reconcile").returncode != 0
    assert quota_of(data) is None


def test_a_directory_is_created_for_a_command_that_names_only_the_data_directory(new_loop_node):
    node = new_loop_node("xfs").create()
    where = ("--node-dir", node.cluster.data_directory(NODE))
    run(node.program, "share", "add", "plans", "--path", "a/plans", "--create-directory", *where)
    assert (node.volume / "a/plans").stat().st_mode & 0o777 == 0o755
    assert "create_directory = true" in apply(node, name="bids", path="b/bids")
    apply(node, name="bids", path="b/bids", create_directory=True)
    assert (node.volume / "b/bids").is_dir()


def test_a_new_share_stays_within_the_snapshots_of_another_program(new_loop_node):
    node = new_loop_node("btrfs")
    node.cluster.initialize(settings='snapshots = ".snapshots/*/snapshot"')
    node.start()
    node.command("share", "add", "data")
    assert (node.volume / "data").stat().st_ino != 256
