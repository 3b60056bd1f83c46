"""What administrators do with Holdfast's commands, and root with those of the host."""

import os
import stat

from ..processes import run
from .case import step
from .client_steps import MIB
from .life import FOLDERS, SHARES, Life, Violation
from .remedies import carry_out_remedies
from .view import MADE_BY_ROOT


@step(2, needs_btrfs=True, share=("data", "odd"), kib=(1024, 2048, 16_384, 0))
def set_limit(life: Life, share, kib):
    """The smaller ones can leave the share beyond its limit."""
    with life.working_in(share) as client, client.create(("before the limit",)) as handle:
        for offset in (0, MIB // 2):
            handle.write(offset, life.dice.randbytes(MIB))
    life.make_room()
    life.set_limit(share, kib << 10 or None)


@step(share=tuple(SHARES), days=(3650, "none"))
def set_recycle_bin(life: Life, share, days):
    with life.working_in(share):
        life.server.command("share", "set", share, "--recycle-days", days)


@step(share=tuple(SHARES))
def remove_share(life: Life, share):
    """The files stay. The next step in the share adds it again."""
    with life.working_in(share):
        life.disconnect(share)
        life.server.command("share", "remove", share)
        del life.limits[share]


@step(2, hours=(1, 2))
def repeat_backup_set(life: Life, hours):
    """The recovery key has long been moved to the safe."""
    done = life.target.schedule(hours)
    if done.returncode != 0 and not life.obstacles:
        raise Violation("`backup set` cannot be repeated", done.stdout)


@step(2, needs_btrfs=True)
def take_snapshot(life: Life):
    life.take_snapshot()


@step(needs_btrfs=True, share=tuple(SHARES), access=("writable", "read-only"))
def make_subvolume(life: Life, share, access):
    life.make_room(share)
    path = life.host_path(share, f"{MADE_BY_ROOT}subvolume")
    with life.working_in(share):
        if not path.exists():
            run("btrfs", "subvolume", "create", path)
            (path / f"{MADE_BY_ROOT}file").write_bytes(life.dice.randbytes(5000))
            if access == "read-only":
                run("btrfs", "property", "set", path, "ro", "true")


@step(2, share=tuple(SHARES), folder=tuple(FOLDERS), kind=("device", "pipe", "link", "exit"))
def make_special_file(life: Life, share, folder, kind):
    life.make_room(share)
    path = life.host_path(share, *FOLDERS[folder], f"{MADE_BY_ROOT}{kind}")
    with life.working_in(share) as client:
        client.make_directories(FOLDERS[folder])
        if os.path.lexists(path):
            path.unlink()
        elif kind == "device":
            os.mknod(path, stat.S_IFCHR | 0o644, os.stat(os.devnull).st_rdev)
        elif kind == "pipe":
            os.mkfifo(path)
        else:
            path.symlink_to("nowhere" if kind == "link" else life.outside)


@step(0.5)
def follow_advice(life: Life):
    carry_out_remedies(life)
