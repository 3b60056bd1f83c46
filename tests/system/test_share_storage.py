"""The directories and quotas of shares follow the log, and `status` says where they do not."""

import errno
import json
import os
import shutil
from pathlib import Path

import pytest

from .cluster import Cluster
from .loop_node import NODE, LoopNode
from .processes import run
from .waiting import until, wait_until

pytestmark = pytest.mark.root

MIB = 1 << 20
NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
# The manual promises this time for a lost quota.
RESTORED_WITHIN_SECONDS = 30


def quota_of(directory: Path) -> int | None:
    limit = run("btrfs", "qgroup", "show", "--raw", "-rf", directory).split()[-2]
    return None if limit == "none" else int(limit)


def can_write(directory: Path, mebibytes: int) -> bool:
    file = directory / "probe"
    try:
        with file.open("wb", buffering=0) as output:
            for _ in range(mebibytes):
                output.write(os.urandom(MIB))
        return True
    except OSError as error:
        assert error.errno == errno.EDQUOT
        return False
    finally:
        # The deletion needs room, too.
        run("sync", "-f", directory)
        file.unlink(missing_ok=True)
        run("sync", "-f", directory)


def store(file: Path, mebibytes: float) -> None:
    file.write_bytes(os.urandom(int(mebibytes * MIB)))
    run("sync", "-f", file)


def findings(node: LoopNode) -> str:
    return node.attempt("status", "--check").stdout


def await_finding(node: LoopNode, text: str) -> None:
    until(f"status says: {text}", lambda: text in findings(node))


def await_no_share_finding(node: LoopNode) -> None:
    wait_until("status has no warning of a share", lambda: "share" not in findings(node), RESTORED_WITHIN_SECONDS, 0.25)


def apply(node: LoopNode, **keys) -> str:
    file = node.directory / "settings.toml"
    lines = (f"{key} = {json.dumps(value)}\n" for key, value in keys.items())
    file.write_text(f"format = 1\n[[share]]\n{''.join(lines)}")
    return node.attempt("apply", file, "--yes").stdout


def start_service(cluster: Cluster, node: int = NODE) -> None:
    state = cluster.directory / f"state{node}"
    cluster.start_service(node, "maintenance", "maintenance", "serve", "--state-directory", state)


@pytest.fixture
def node(new_loop_node) -> LoopNode:
    """On btrfs, and without root, as the package runs it."""
    node = new_loop_node("btrfs")
    cluster = node.cluster
    # The node's user may be unable to reach the build directory.
    node.program = cluster.programs[NODE] = Path(shutil.copy(node.program, node.directory))
    cluster.initialize()
    run("chown", "-R", NOBODY, cluster.data_directory(NODE), node.config, node.volume)
    cluster.start(NODE, wrapper=AS_NOBODY)
    until("the node serves", lambda: ", serving," in node.attempt("status").stdout)
    return node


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
