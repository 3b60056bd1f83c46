"""Copies that release 0.5.0 has made restore, and its schedule continues."""

import contextlib
import os
import shutil

import pytest

from ..backups import SiteBackup
from ..file_changes import create_old_file, create_tree, describe_tree, differences
from ..loop_node import IN_SUBVOLUME, NODE
from ..other_site import OtherSite
from ..processes import run
from ..waiting import until
from .old_cluster import program_of

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.mark.parametrize("release", ["0.5"])
def test_copies_restore_and_the_schedule_continues(release, new_loop_node, program, tmp_path):
    node = new_loop_node("btrfs")
    node.cluster.programs[NODE] = program_of(release)
    node.create_with_share(*IN_SUBVOLUME)
    installed = tmp_path / "bin/holdfast"
    installed.parent.mkdir()
    shutil.copy(program_of(release), installed)
    with contextlib.ExitStack() as exits:
        backup = SiteBackup(node, site := OtherSite(installed, tmp_path, exits, 300 << 20))
        backup.set_up(every="5s")
        create_tree(node.client())
        (node.volume / "data/large").write_bytes(os.urandom(5 << 20))
        node.command("snapshot", "create")
        backup.copy()
        old_tree = describe_tree(node.client())

        node.cluster.stop(NODE)
        node.cluster.programs[NODE] = program
        node.start()
        create_old_file(node.client(), r"tree\later")
        service = node.cluster.start_service(NODE, "maintenance", "maintenance", "serve", *backup.state)
        until("the schedule asks for the site's update", lambda: "Update its package" in backup.findings())
        assert len(site.copies()) >= 2
        shutil.copy(program, installed.with_suffix(".new"))
        installed.with_suffix(".new").rename(installed)
        until("a copy is proved", lambda: "last proved" in node.attempt("status").stdout)
        service.terminate()
        service.wait()
        until("no copy runs", lambda: backup.attempt().returncode == 0)
        assert (backup.settings / "key").exists() and not (backup.directory / "key").exists()
        copies = backup.copies()
        assert copies[0]["size_bytes"] is None and all(copy["added_bytes"] < 1 << 20 for copy in copies[1:])
        run("diff", "-r", node.volume / "data/tree", site.copies_directory / copies[-1]["name"] / "files/data/tree")

        for copy, expected in ((copies[0], old_tree), (copies[-1], describe_tree(node.client()))):
            new = new_loop_node("btrfs").create()
            restored = backup.restore(new, "--recovery-key", backup.recovery_key, "--copy", copy["name"])
            assert restored.returncode == 0, restored.stdout
            new.command("cluster", "import", new.directory / "settings.toml", "--yes")
            assert differences(expected, describe_tree(new.client())) == []
            assert sorted(path.name for path in new.volume.glob("[!.]*")) == ["data"]
