"""The size of a second backup follows the change. Prints sizes and times; BACKUP_FILES sets the number of files."""

import contextlib
import os
import time

import pytest

from .backups import ResticBackup, SiteBackup
from .other_site import OtherSite

pytestmark = pytest.mark.root

FILE_COUNT = int(os.environ.get("BACKUP_FILES", "2000"))
FILE_BYTES = 8 << 10
IMAGE_BYTES = (1 << 30) + 3 * FILE_COUNT * FILE_BYTES


@pytest.mark.parametrize(
    ("kind", "file_system"),
    [("send", "btrfs"), ("restic", "btrfs"), pytest.param("restic", "xfs", marks=pytest.mark.slow)],
)
def test_the_size_of_a_copy_follows_the_change(new_loop_node, tmp_path, kind, file_system):
    node = new_loop_node(file_system, IMAGE_BYTES)
    node.create_with_share("--path", "data", "--create-directory", "--size-limit", "10GiB")
    files = [node.volume / f"data/{number // 100}/{number}" for number in range(FILE_COUNT)]
    with contextlib.ExitStack() as exits:
        if kind == "send":
            backup = SiteBackup(node, OtherSite(node.program, tmp_path, exits, IMAGE_BYTES))
        else:
            backup = ResticBackup(node)
        backup.set_up()
        results = []
        # The change is the worst for restic: it touches every directory.
        for changed in (files, files[::100], []):
            for file in changed:
                file.parent.mkdir(exist_ok=True)
                file.write_bytes(os.urandom(FILE_BYTES))
            os.sync()
            started = time.monotonic()
            results.append((backup.copy()[0], time.monotonic() - started))
        assert len(backup.snapshots()) == (2 if kind == "send" else 0)
    shown = (f"{sent / 2**20:.2f} MiB in {seconds:.1f} s" for sent, seconds in results)
    print(
        "\n{} from {}, {} files: first, with its proof, {}; 1 % changed {}; unchanged {}".format(
            kind, file_system, FILE_COUNT, *shown
        )
    )
    first, second, third = (sent for sent, _ in results)
    assert second < 0.02 * first and third < 0.001 * first
