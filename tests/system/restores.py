"""What the tests of `holdfast restore` share."""

import json
import os
import stat
from pathlib import Path

from smbprotocol.open import CreateDisposition, CreateOptions

from .file_changes import PLAIN
from .loop_node import SHARE, LoopNode
from .processes import run
from .waiting import until

READING = {"access": 0x00120089, "disposition": CreateDisposition.FILE_OPEN, **PLAIN}
DIRECTORY = {"options": CreateOptions.FILE_DIRECTORY_FILE, **PLAIN}
# Snapshots for a file system that has none.
COPYING_SNAPSHOTS = """
if [ "$HOLDFAST_SNAPSHOT_ACTION" = delete ]; then exec rm -rf "$HOLDFAST_SNAPSHOT_PATH"; fi
mkdir -p "$HOLDFAST_SNAPSHOT_PATH.new"
cd "$HOLDFAST_VOLUME_PATH"
cp -a --reflink=auto data $(ls -d .holdfast-streams 2>/dev/null) "$HOLDFAST_SNAPSHOT_PATH.new"
mv "$HOLDFAST_SNAPSHOT_PATH.new" "$HOLDFAST_SNAPSHOT_PATH"
"""


def has_xfs_quotas() -> bool:
    """Valid once the kernel has mounted an XFS."""
    return Path("/proc/fs/xfs/xqm").exists()


def limit_of(share: Path) -> int | None:
    """The quota that the file system enforces."""
    if run("stat", "-f", "-c", "%T", share).strip() == "xfs":
        return os.statvfs(share).f_blocks * os.statvfs(share).f_frsize if has_xfs_quotas() else None
    return int(run("btrfs", "qgroup", "show", "--raw", "-rf", share).split()[-2])


def create_on_xfs(node: LoopNode, *share_options: str) -> LoopNode:
    """With snapshots of the directory `data`, which is a project. That has a quota if the kernel supports them."""
    if has_xfs_quotas():
        node.unmount()
        node.mount_options = "loop,prjquota"
        node.mount()
    command = node.cluster.script("snapshot", COPYING_SNAPSHOTS)
    node.cluster.initialize(settings=f'snapshots = ".snapshots/%Y%m%d%H%M%S"\nsnapshot_command = ["{command}"]')
    node.start()
    node.cluster.add_share(*share_options, name=SHARE)
    if not has_xfs_quotas():
        run("xfs_io", "-c", "chproj 7", "-c", "chattr +P", node.volume / "data")
    return node


def snapshot_of(node: LoopNode) -> str:
    return node.command("snapshot", "create").strip()


def restore(node: LoopNode, snapshot: str, *words, share: str = "data", **options) -> str:
    done = node.attempt("restore", share, *words, "--snapshot", snapshot, "--yes", **options)
    assert done.returncode == 0, done.stdout
    return done.stdout


def replaced(node: LoopNode) -> list[dict]:
    return json.loads(node.command("replaced", "list", "--json"))


def undo(node: LoopNode) -> None:
    """Puts back what the latest restore has replaced."""
    node.command("replaced", "restore", replaced(node)[-1]["name"], "--yes")


def tidy(node: LoopNode) -> None:
    """What the maintenance service does."""
    until("the restores are tidied", lambda: node.attempt("replaced", "tidy", "--volume", "1").returncode == 0)


def leftovers(node: LoopNode) -> list[str]:
    """The staged and the fetched files of all restores."""
    patterns = ("-path", "*/.holdfast/restores/*/work", "-o", "-path", "*/.holdfast/restores/*/fetched")
    snapshots = ("-name", ".holdfast-snapshots", "-prune")
    return run("find", node.volume, "-maxdepth", "6", *snapshots, "-o", "(", *patterns, ")", "-print").split()


def fill(directory: Path, names, content: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name in names:
        (directory / str(name)).write_text(content)


def contents(top: Path) -> dict:
    """The content of each file and link below `top`, and None for each directory. Paths may have any length."""
    found, pending = {}, [("", os.open(top, os.O_RDONLY))]
    while pending:
        path, directory = pending.pop()
        for name in set(os.listdir(directory)) - {".holdfast", ".holdfast-snapshots", ".holdfast-streams"}:
            mode = os.lstat(name, dir_fd=directory).st_mode
            found[path + name] = os.readlink(name, dir_fd=directory) if stat.S_ISLNK(mode) else None
            if stat.S_ISDIR(mode):
                pending.append((f"{path}{name}/", os.open(name, os.O_RDONLY, dir_fd=directory)))
            elif stat.S_ISREG(mode):
                with open(os.open(name, os.O_RDONLY, dir_fd=directory), "rb") as file:
                    found[path + name] = file.read()
        os.close(directory)
    return found


def read(client, name: str) -> bytes:
    handle = client.open(name, **READING)
    content = handle.read(0, 1000)
    handle.close()
    return content


def assert_refused(node: LoopNode, snapshot: str, *words, cause: str) -> str:
    """The restore names the cause, and leaves everything as it was."""

    def listing():
        pruned = ("-name", ".holdfast", "-prune", "-o", "-name", ".holdfast-snapshots", "-prune", "-o")
        streams = ("-name", ".holdfast-streams", "-o", "-samefile", node.volume, "-o")
        return sorted(run("find", node.volume, *pruned, *streams, "-printf", "%i %m %U %T@ %P\\n").splitlines())

    before, kept = listing(), replaced(node)
    refusal = node.attempt("restore", "data", *words, "--snapshot", snapshot, "--yes")
    assert refusal.returncode == 1 and "no file was changed" in refusal.stdout, refusal.stdout
    assert cause in refusal.stdout, refusal.stdout
    assert listing() == before
    assert replaced(node) == kept and leftovers(node) == []
    return refusal.stdout
