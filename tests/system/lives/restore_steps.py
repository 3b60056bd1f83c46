"""Restores into the running cluster. Each gives exactly the old files, or changes nothing."""

import dataclasses
import re
import subprocess

from ..share_clients import USER
from .backup_steps import copy_by_hand
from .case import step
from .copies import compare, gaps_in, restore
from .life import FOLDERS, SHARES, Life, Violation
from .share import RECYCLE_BIN, SharePath
from .status import run_service
from .view import MADE_BY_ROOT, View, differences, is_within, select, without

EVERYBODY = "Authenticated Users"
NOT_RESTORED = (f"{MADE_BY_ROOT}device", f"{MADE_BY_ROOT}subvolume")
KILL_POINTS = (0,) * 60 + tuple(range(2, 42))


@step(2, needs_btrfs=True, share=tuple(SHARES), killed_at=KILL_POINTS)
def restore_snapshot(life: Life, share, killed_at):
    """By `holdfast snapshot restore`."""
    if source := snapshot_with(life, share):
        name, old = source
        before = life.view(share)
        life.advance(2)
        life.disconnect(share)
        life.server.command("share", "deny", share, EVERYBODY)
        done = life.server.attempt_until(killed_at, "snapshot", "restore", name, share, "--yes")
        life.server.command("share", "revoke", share, "--all")
        judge_outcome(life, Order(share, old, []), before, done)


@step(
    4,
    share=tuple(SHARES),
    folder=(*FOLDERS, "whole"),
    source=("backup", "snapshot"),
    where=("in-place", "in-place", "beside"),
    killed_at=KILL_POINTS,
)
def restore_folder(life: Life, share, folder, source, where, killed_at):
    """By `holdfast restore`."""
    top = FOLDERS.get(folder, ())
    if source == "snapshot" and life.file_system == "btrfs":
        if not (found := snapshot_with(life, share)):
            return
        options, old, gaps = ["--snapshot", found[0]], found[1], []
    else:
        life.client(share)
        if not life.copy or share not in life.copy.views:
            copy_by_hand(life)
        if not life.copy or share not in life.copy.views:
            return
        options, old, gaps = ["--backup", "latest"], life.copy.views[share], gaps_in(life.copy, share)
    is_beside = where == "beside" and bool(top)
    options += ["--beside"] * is_beside + ["--user", USER] * (share == "homes")
    words = ["restore", share, *["/".join(top)] * bool(top), *options, "--yes", *life.server.state]
    before = life.view(share)
    life.advance(2)
    done = life.server.attempt_until(killed_at, *words)
    if done.returncode > 0 and life.target.follow(done.stdout):
        done = life.server.attempt_until(killed_at, *words)
    judge_outcome(life, Order(share, old, gaps, top, is_beside), before, done)


@step(1, killed_at=tuple(range(2, 60)))
def kill_rehearsal(life: Life, killed_at):
    """Interrupts `holdfast backup restore` on a new cluster, and repeats it."""
    if not life.copy:
        copy_by_hand(life)
    if life.copy and "target away" not in life.obstacles:
        if lines := compare(life, life.copy, restore(life, killed_at)):
            raise Violation("a repeated restore differs from what clients saw", *lines)


def snapshot_with(life: Life, share: str) -> tuple[str, View] | None:
    """The oldest one. It is taken now if there is none, which a full volume can prevent."""
    life.client(share)
    if not any(share in views for _, views in life.snapshots):
        life.take_snapshot()
    return next(((name, views[share]) for name, views in life.snapshots if share in views), None)


@dataclasses.dataclass
class Order:
    """What a restore is asked for."""

    share: str
    # The share in the snapshot or backup, and what the backup has named as missing.
    old: View
    gaps: list[SharePath]
    top: SharePath = ()
    is_beside: bool = False


def judge_outcome(life: Life, order: Order, before: View, done: subprocess.CompletedProcess) -> None:
    """The other shares keep their known views, so the next copy shows any change of theirs."""
    outcome = "killed" if done.returncode < 0 else "refused" if done.returncode else "done"
    life.counts["restores", outcome] += 1
    if outcome == "killed":
        run_service(life)
    life.known_views.pop(order.share)
    after = life.view(order.share)
    changes = differences(before, after, life.excuses)
    if outcome == "refused" and changes:
        raise Violation("a failed restore has changed files", *done.stdout.splitlines()[-2:], *changes)
    if outcome == "refused" and not may_refuse(life, order, before, done.stdout):
        raise Violation("a restore fails without a cause", *done.stdout.splitlines()[-4:])
    # The manual says that devices and root's subvolumes are not restored, and that the command names them.
    foreign = [path for path in {*before, *order.old} if path and path[-1] in NOT_RESTORED]
    omitted = [path for path in foreign if outcome == "killed" or path[-1] in done.stdout]
    if (outcome == "done" or changes) and (lines := compare_result(life, order, omitted, before, after)):
        raise Violation("a restore leaves neither the old nor the present files", f"{outcome}: {done.stdout}", *lines)
    if any(life.outside.iterdir()):
        raise Violation("a restore has followed a link out of the share")


def compare_result(life: Life, order: Order, omitted: list[SharePath], before: View, after: View) -> list[str]:
    top = destination = order.top
    if order.is_beside:
        destination = next((path for path in after.keys() - before.keys() if len(path) == len(top)), top)
    omitted = [path[len(top) :] for path in (*order.gaps, *omitted) if is_within(path, top)]
    trees = subtree(order.old, top), subtree(after, destination)
    # Directories above the destination are restored if they are missing.
    made = [destination[:depth] for depth in range(1, len(destination)) if destination[:depth] not in before]
    rests = (without(view, [destination, *made]) for view in (before, after))
    return differences(*(without(tree, omitted) for tree in trees), life.excuses) + differences(*rests, life.excuses)


def subtree(view: View, top: SharePath) -> View:
    """With paths from `top`. A restore leaves the share's limit as it is, and need not touch its recycle bin."""
    inside = select(view, lambda path: is_within(path, top) and path[:1] != (RECYCLE_BIN,))
    facts = {path[len(top) :]: facts for path, facts in inside.items()}
    return facts | {(): {name: value for name, value in facts.get((), {}).items() if name != "size limit"}}


def may_refuse(life: Life, order: Order, before: View, output: str) -> bool:
    """The output must name a cause that exists. What clients have done is none, unless nothing is left to restore."""
    causes = {
        "has no ": order.top not in order.old,
        f"{MADE_BY_ROOT}subvolume": (f"{MADE_BY_ROOT}subvolume",) in {*before, *order.old},
        "(?i)input/output error": bool(life.excuses.rotten),
        "(?i)no space left|is full": "volume full" in life.obstacles,
        "Connection refused|no repository": "target away" in life.obstacles,
    }
    return any(exists and re.search(pattern, output) for pattern, exists in causes.items())
