"""Snapshots and Remote VSS through several nodes: on btrfs, and by a command. Needs root."""

import contextlib
import json
import os
import pathlib
import signal
import sys
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
import remote_vss as vss
import runner
from administration import holdfast, restart, volume_of, wait_until
from devcluster import DevCluster
from impacket.smbconnection import SessionError, SMBConnection
from impacket.nmb import NetBIOSError
from remote_vss import SHARE, Agent, read, unc, write
from share_settings import add_share, client
from smbtools import run
from storages import mounted

# With the file `kill`, it kills its node after the snapshot is taken.
COMMAND = f"""#!/bin/sh -e
cd "$HOLDFAST_VOLUME_PATH"
[ ! -e fail ] || {{ echo "the array is offline"; exit 3; }}
[ "$HOLDFAST_SNAPSHOT_ACTION" != delete ] || exec rm -rf "$HOLDFAST_SNAPSHOT_PATH"
mkdir -p "$HOLDFAST_SNAPSHOT_PATH"
cp -a {SHARE} "$HOLDFAST_SNAPSHOT_PATH"
if rm kill; then kill -9 $PPID; fi
"""


def server(cluster, node=1, user="backup"):
    return cluster.address(node), cluster.port, user, "pass"


def listed(cluster, what="list"):
    return json.loads(holdfast(cluster, "snapshot", what, "--json", node=3))


def stored(cluster, directory=".holdfast-snapshots"):
    return list((volume_of(cluster) / directory).iterdir())


def refusal(cluster, *arguments):
    try:
        holdfast(cluster, *arguments)
    except AssertionError as error:
        return str(error)
    raise AssertionError(f"not refused: {arguments}")


def a_snapshot_is_a_previous_version_also_of_nested_subvolumes(cluster):
    for path in ("nested", f"{SHARE}/inner"):
        run("btrfs", "subvolume", "create", volume_of(cluster) / path)
    run("btrfs", "subvolume", "create", volume_of(cluster) / "nested/deeper")
    add_share(cluster, "nested")
    jane = client(cluster, "demo", node=2)
    files = ["file", "nested/deeper/file", f"{SHARE}/inner/file"]
    for file in files:
        write(jane, file, "old")
    name = holdfast(cluster, "snapshot", "create").strip()
    for file in files:
        write(jane, file, "new")
        assert read(jane, f"{name}/{file}") == "old"
    assert name in jane.do("allinfo file") and "snapshots" not in jane.do("ls")
    assert "--yes" in refusal(cluster, "snapshot", "delete", name)
    holdfast(cluster, "snapshot", "delete", name, "--yes", node=3)
    assert stored(cluster) == listed(cluster) == []


def a_schedule_keeps_its_newest_snapshots_and_no_others_are_deleted(cluster):
    manual = holdfast(cluster, "snapshot", "create").strip()
    foreign = volume_of(cluster) / ".holdfast-snapshots/2020-01-01T000000Z"
    foreign.mkdir()
    holdfast(cluster, "snapshot", "schedule", "--every", "1s", "--keep", 2)
    seen = set()

    def has_rotated():
        names = {snapshot["name"] for snapshot in listed(cluster)}
        seen.update(names)
        return len(seen - names) >= 2

    wait_until("old snapshots are deleted", has_rotated)
    holdfast(cluster, "snapshot", "unschedule", "--every", "1s")
    wait_until("all are ready", lambda: all(snapshot["status"] == "ready" for snapshot in listed(cluster)))
    names = [snapshot["name"] for snapshot in listed(cluster)]
    assert names[0] == manual and len(names) >= 3, names
    for name in names:
        holdfast(cluster, "snapshot", "delete", name, "--yes")
    assert stored(cluster) == [foreign]
    foreign.rmdir()


def schedules_and_privileges_are_exported_and_applied(cluster):
    file = cluster.dir / "settings.toml"
    schedule = '[[snapshot_schedule]]\nevery = "7d"\nkeep = 4\n'
    file.write_text(f'format = 1\n{schedule}[[privilege]]\naccount = "jane"\ngrant = ["security"]\n')
    before = cluster.dir / "before.toml"
    holdfast(cluster, "cluster", "export", before)
    holdfast(cluster, "apply", file, "--yes")
    assert "jane  security" in holdfast(cluster, "privilege", "list", node=2)
    wait_until("the first snapshot", lambda: [it["status"] for it in listed(cluster)] == ["ready"])
    after = cluster.dir / "after.toml"
    holdfast(cluster, "cluster", "export", after)
    assert "No changes" in holdfast(cluster, "apply", after, "--delete")
    holdfast(cluster, "apply", before, "--delete", "--yes")
    assert holdfast(cluster, "privilege", "list") == "backup  backup-operator\n"
    assert listed(cluster, "list-schedules") == []
    holdfast(cluster, "snapshot", "delete", listed(cluster)[0]["name"], "--yes")


def only_administrators_and_backup_operators_may_call(cluster):
    some_id = bytes(range(16))
    share = unc(SHARE)
    arguments = [[], [0], [some_id], [some_id, some_id, share], [some_id, 1], [some_id, 1], [some_id], [some_id]]
    arguments += [[share], [share], [some_id, some_id, share, 1], [some_id, some_id, share], [some_id, 1]]
    agent = Agent(server(cluster, user="jane"))
    for opnum, values in enumerate(arguments):
        agent.call(opnum, *values, status=vss.ACCESS_DENIED)
    agent = Agent(server(cluster))
    for opnum in (vss.VERSION, vss.SUPPORTED, vss.COPIED):
        agent.call(opnum, *arguments[opnum])


def samba_clients(cluster):
    vss.check_samba_clients(server(cluster, user="admin"))
    for left in listed(cluster, "list-sets"):
        holdfast(cluster, "snapshot", "delete-set", left["id"], "--yes")
    wait_until("their snapshots are deleted", lambda: not stored(cluster) and not listed(cluster))


def a_writable_copy_is_apart_from_its_original_and_becomes_read_only(cluster):
    original = client(cluster, SHARE, "backup")
    large = "s" * 200_000
    write(original, "disk", "original")
    write(original, "disk:stream", large)
    agent = Agent(server(cluster))
    set_id, copy, _ = agent.prepare(SHARE, "nested", context=vss.AUTO_RECOVERY)
    agent.commit_and_expose(set_id)
    (snapshot,) = listed(cluster)
    assert "list-sets" in refusal(cluster, "snapshot", "delete", snapshot["name"], "--yes")
    name = agent.exposed_name(set_id, copy, SHARE)
    shadow = client(cluster, name, "backup", node=2)
    assert read(shadow, "disk:stream") == large
    write(shadow, "disk", "recovered")
    write(shadow, "new", "new")
    shadow.do("mkdir logs", "rename new logs/moved", "del logs/moved")
    assert [read(original, "disk"), read(original, "disk:stream")] == ["original", large]
    writer = SMBConnection("files", cluster.address(3), sess_port=cluster.port)
    writer.login("backup", "pass")
    tree = writer.connectTree(name)
    file = writer.openFile(tree, "disk")
    agent.call(vss.RECOVER, set_id)
    for change in (lambda: writer.writeFile(tree, file, b"late"), lambda: writer.createFile(tree, "late")):
        try:
            change()
        except SessionError:
            continue
        raise AssertionError("a recovered copy was changed")
    assert read(shadow, "disk") == "recovered"
    writer.openFile(tree, "disk", desiredAccess=1)
    (left,) = listed(cluster, "list-sets")
    holdfast(cluster, "snapshot", "delete-set", left["id"], "--yes")
    wait_until("the snapshot is deleted although a file is open", lambda: not stored(cluster))


def a_node_is_killed_between_prepare_and_commit(cluster):
    servers = [server(cluster, node) for node in (1, 2, 3)]
    vss.check_failover(servers, lambda: os.kill(cluster.pid(1), signal.SIGKILL))
    wait_until("the snapshot is deleted", lambda: not stored(cluster))


def storage_without_snapshots_says_so(cluster):
    assert "snapshot_command" in refusal(cluster, "snapshot", "schedule", "--every", "1h", "--keep", 1)
    Agent(server(cluster)).call(vss.SUPPORTED, unc(SHARE), status=vss.NOT_SUPPORTED)


def a_command_makes_snapshots_and_a_node_dies_in_it(cluster):
    program = cluster.dir / "snapshot"
    program.write_text(COMMAND)
    program.chmod(0o755)
    settings = f'[[volume]]\nsnapshots = ".copies/%Y%m%d%H%M%S"\nsnapshot_command = ["{program}"]\n'
    volume = volume_of(cluster)
    for node in (1, 2, 3):
        file = cluster.node_dir(node) / "node.toml"
        file.write_text(file.read_text().replace("[[volume]]\n", settings))
        restart(cluster, node)
    agent = Agent(server(cluster))
    set_id, copy = agent.prepare(SHARE)
    (volume / "kill").touch()
    with contextlib.suppress(NetBIOSError, OSError):
        agent.call(vss.COMMIT, set_id, vss.TIMEOUT_MILLIS)
    assert not (volume / "kill").exists()
    wait_until("another node deletes what is left", lambda: not any((volume / ".copies").iterdir()))
    write(client(cluster, SHARE, "backup", node=2), "file", "second attempt")
    agent = Agent(server(cluster, 2))
    agent.commit_and_expose(set_id)
    assert read(client(cluster, agent.exposed_name(set_id, copy, SHARE), "backup", node=3), "file") == "second attempt"
    agent.call(vss.ABORT, set_id)
    cluster.wait_all()
    (volume / "fail").touch()
    assert "the array is offline" in refusal(cluster, "snapshot", "schedule", "--every", "1h", "--keep", 1)
    assert listed(cluster, "list-schedules") == []


def cluster_on_subvolume():
    """`holdfast dev` makes its volume itself, so that is replaced by a subvolume afterwards."""
    cluster = DevCluster(keep=True)
    with cluster:
        volume = volume_of(cluster)
    plain = volume.rename(volume.with_name("plain"))
    run("btrfs", "subvolume", "create", volume)
    run("cp", "-a", f"{plain}/.", volume)
    return cluster


def run_on(cluster, tests):
    with cluster:
        for user in ("jane", "backup", "admin"):
            holdfast(
                cluster,
                "user",
                "add",
                user,
                *(["--sid", "S-1-5-21-1-2-3-500", "--group", "S-1-5-32-544"] if user == "admin" else []),
                input="pass\n",
            )
        holdfast(cluster, "privilege", "grant", "backup", "backup-operator")
        add_share(cluster, SHARE)
        return runner.run_each(tests, cluster, cluster)


def main():
    tests = [
        a_snapshot_is_a_previous_version_also_of_nested_subvolumes,
        a_schedule_keeps_its_newest_snapshots_and_no_others_are_deleted,
        schedules_and_privileges_are_exported_and_applied,
        only_administrators_and_backup_operators_may_call,
        samba_clients,
        a_writable_copy_is_apart_from_its_original_and_becomes_read_only,
        a_node_is_killed_between_prepare_and_commit,
    ]
    with mounted("btrfs") as mount, mock.patch("tempfile.tempdir", str(mount)):
        failed = run_on(cluster_on_subvolume(), tests)
    failed += run_on(DevCluster(), [storage_without_snapshots_says_so, a_command_makes_snapshots_and_a_node_dies_in_it])
    return failed > 0


if __name__ == "__main__":
    sys.exit(main())
