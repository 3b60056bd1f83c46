"""A node reports what the storage refuses, changes only what an administrator names, and keeps its keys out of core dumps."""
import contextlib
import os
import pathlib
import resource
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

import smbtools
from devcluster import binary
from runner import check, run
from smbtools import Smbclient


def refusal(cluster, command):
    """The output of a command of smbclient that has to fail."""
    try:
        Smbclient.of(cluster, 1).do(command)
    except AssertionError as error:
        return str(error)
    raise AssertionError(f"«{command}» has succeeded")


@contextlib.contextmanager
def unchangeable(folder):
    """Lets the nodes' user remove nothing from a folder. Modes do not restrict root."""
    program, on, off = ("chattr", "+i", "-i") if os.geteuid() == 0 else ("chmod", "a-w", "u+w")
    smbtools.run(program, on, folder)
    try:
        yield
    finally:
        smbtools.run(program, off, folder)


def a_deletion_that_the_storage_refuses_is_reported(cluster):
    Smbclient.of(cluster, 1).do("mkdir kept", rf"put {__file__} kept\file")
    folder = cluster.dir / "cluster" / "volume" / "kept"
    with unchangeable(folder):
        told = refusal(cluster, r"rm kept\file")
    check("ACCESS_DENIED" in told and (folder / "file").exists(), told)


def a_name_with_too_many_bytes_is_explained_in_the_log(cluster):
    Smbclient.of(cluster, 1).do(f"mkdir {'あ' * 85}")
    told = refusal(cluster, f"mkdir {'あ' * 86}")
    check("NAME_TOO_LONG" in told, told)
    log = (cluster.node_dir(1) / "log").read_text()
    check("too many bytes" in log and "bytes=258" in log, log)


def user_sid_changes_only_what_is_named(cluster):
    def holdfast(*words):
        return smbtools.run(binary(), "user", *words, "--node-dir", cluster.node_dir(1))

    sid, group = "S-1-5-21-1-2-3-1000", "S-1-5-21-1-2-3-513"
    holdfast("sid", cluster.user, "--sid", sid)
    holdfast("sid", cluster.user, "--group", group)
    shown = holdfast("sid", cluster.user)
    check(sid in shown and group in shown, shown)


def nodes_write_no_core_dumps(cluster):
    allowed, _ = resource.prlimit(cluster.pid(1), resource.RLIMIT_CORE)
    check(allowed == 0, f"a node may dump {allowed} bytes")


if __name__ == "__main__":
    # The nodes inherit this limit, and have to lower it themselves.
    most = resource.getrlimit(resource.RLIMIT_CORE)[1]
    resource.setrlimit(resource.RLIMIT_CORE, (most, most))
    run([
        a_deletion_that_the_storage_refuses_is_reported,
        a_name_with_too_many_bytes_is_explained_in_the_log,
        user_sid_changes_only_what_is_named,
        nodes_write_no_core_dumps,
    ])
