"""What the tests of size limits share."""

import errno
import json
import os
import shutil
from pathlib import Path

from .cluster import Cluster
from .loop_node import NODE, LoopNode
from .processes import run
from .waiting import until, wait_until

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


def start_without_root(node: LoopNode) -> LoopNode:
    """Creates the node and runs it as the package does."""
    cluster = node.cluster
    # The node's user may be unable to reach the build directory.
    node.program = cluster.programs[NODE] = Path(shutil.copy(node.program, node.directory))
    cluster.initialize()
    run("chown", "-R", NOBODY, cluster.data_directory(NODE), node.config, node.volume)
    cluster.start(NODE, wrapper=AS_NOBODY)
    until("the node serves", lambda: ", serving," in node.attempt("status").stdout)
    return node
