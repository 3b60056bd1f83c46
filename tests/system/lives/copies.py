"""Judges the newest copy: restores it on a new cluster, and compares that with what clients have seen."""

import contextlib
import json
import os
from collections.abc import Iterator
from unittest import mock

from . import disks
from .life import ALL_SHARES, Copy, Life, Views, Violation
from .sandbox import SCRATCH
from .server import Server
from .share import Share, SharePath
from .view import MADE_BY_ROOT, abbreviate, differences, is_unreadable, is_within, read_view, select, without

# A path from the volume's root that is shorter leaves room for the directories that a backup puts in front of it.
ALWAYS_COPIED_PATH_BYTES = 3800
# For metadata, and for the zeros next to data.
COST_SLACK_BYTES = 16 << 20
USAGE_ERROR = 2
# What the judge does about each cause. The advice must offer it.
REMEDY_WORDS = {"path-too-long": "shorter name", "unreadable": "delete it", "device": "delete it"}


def judge_new_copy(life: Life, is_complete: bool) -> bool:
    """False if the target has no new copy. After an incomplete job, the one before may still be the newest."""
    names = life.target.copies()
    if names <= life.judged_copies:
        return False
    life.judged_copies |= names
    if "target rotten" in life.obstacles or not (is_complete or life.copy):
        return True
    present = Copy(life.views(), read_gaps(life))
    found = restore(life)
    if is_complete or compare(life, life.copy, found):
        if lines := compare(life, present, found):
            raise Violation("the newest copy differs from what clients saw, and the status does not say so", *lines)
        for gap in present.gaps:
            check_gap(life, gap)
        life.copy = present
    life.counts["copies", "restored with gaps" if life.copy.gaps else "restored whole"] += 1
    return True


def read_gaps(life: Life) -> list[dict]:
    done = life.server.attempt("backup", "missing", "--json", *life.server.state)
    # Release 0.5.0, on which the judge must find the known faults, lacks the command.
    if done.returncode == USAGE_ERROR:
        return []
    assert done.returncode == 0, done.stdout
    return json.loads(done.stdout)


def locate(gap: dict) -> tuple[str, SharePath] | None:
    """The share that has the gap, and the path within it."""
    path = tuple(gap["path"].strip("/").split("/"))
    for share, settings in ALL_SHARES.items():
        top = tuple(settings.directory.split("/"))
        if is_within(path, top):
            return share, path[len(top) :]
    return None


def gaps_in(copy: Copy, share: str) -> list[SharePath]:
    paths = [place[1] for place in map(locate, copy.gaps) if place and place[0] == share]
    if any(map(is_large_stream, copy.gaps)):
        paths += [path for path, facts in copy.views[share].items() if has_unreadable_stream(facts)]
    return paths


def is_large_stream(gap: dict) -> bool:
    return gap["path"].startswith(".holdfast-streams/")


def has_unreadable_stream(facts: dict[str, object]) -> bool:
    return is_unreadable({name: value for name, value in facts.items() if name != "content"})


def check_gap(life: Life, gap: dict) -> None:
    """The entry itself must have the cause that is named, or the gap could excuse too much."""
    if is_large_stream(gap):
        with contextlib.suppress(OSError):
            (life.server.volume / gap["path"]).read_bytes()
            raise Violation("a gap has no cause", f"{gap}")
        return
    if not (place := locate(gap)):
        raise Violation("a gap is named by a path that no client knows", f"{gap}")
    share, path = place
    # The files of a share that is removed are copied, but no client sees them.
    if share not in life.limits:
        return
    facts = life.view(share).get(path)
    is_true = {
        "path-too-long": lambda: len(os.fsencode(gap["path"])) > ALWAYS_COPIED_PATH_BYTES,
        "unreadable": lambda: is_unreadable(facts),
        "device": lambda: path[-1] == f"{MADE_BY_ROOT}device",
    }
    if facts is None or REMEDY_WORDS[gap["cause"]] not in gap["remedy"].lower() or not is_true[gap["cause"]]():
        raise Violation("a gap has no cause", f"{share} {abbreviate(path)}: {gap['cause']}, {gap['remedy']}")


def compare(life: Life, copy: Copy, found: Views) -> list[str]:
    lines = [f"the share {share} is missing or surplus" for share in copy.views.keys() ^ found.keys()]
    for share in sorted(copy.views.keys() & found.keys()):
        gaps = gaps_in(copy, share)
        changes = differences(without(copy.views[share], gaps), without(found[share], gaps), life.excuses)
        lines += [f"{share} {line}" for line in changes]
        unreadable = select(found[share], lambda path, view=found[share]: is_unreadable(view[path]))
        lines += [f"{share} {abbreviate(path)} is unreadable" for path in unreadable]
    return lines


def restore(life: Life, killed_at: int = 0) -> Views:
    """Does what the manual says after the loss of the cluster, with the key from the safe."""
    with contextlib.ExitStack() as exits:
        spare = Server(life.program, SCRATCH / "spare", life.file_system, life.clocks["spare"], exits)
        settings = spare.directory / "settings.toml"
        words = ["backup", "restore", *life.target.source, "--recovery-key", life.target.safe]
        words += ["--settings", settings, "--yes", *spare.state]
        spare.await_serving()
        with mock.patch.dict(os.environ, life.target.environment or {}):
            done = spare.attempt_until(killed_at, *words)
            if was_killed := done.returncode < 0:
                life.counts["kills", "backup restore"] += 1
                done = spare.attempt(*words)
            if done.returncode != 0 and life.target.follow(done.stdout):
                done = spare.attempt(*words)
        # A restore that was killed after its last change is not repeated. The comparison shows whether it was complete.
        if done.returncode != 0 and not (was_killed and "volume 1 has files" in done.stdout):
            raise Violation("the newest copy cannot be restored", *done.stdout.splitlines()[-4:])
        spare.command("cluster", "import", settings, "--yes")
        shares = json.loads(spare.command("share", "list", "--json"))
        return {share["name"]: read_view(Share(spare.client(share["name"]), set())) for share in shares}


@contextlib.contextmanager
def bounded_cost(life: Life) -> Iterator[None]:
    """A copy may take no more space at the target than all the data of the volume."""
    before = disks.used_bytes(life.target.disk)
    yield
    cost = disks.used_bytes(life.target.disk) - before
    if cost > COST_SLACK_BYTES:
        tops = [path for path in life.server.volume.iterdir() if path.name not in (".holdfast", ".holdfast-snapshots")]
        data = sum(os.fstat(file).st_blocks * 512 for top in tops for file in disks.open_files(top))
        if cost > data + COST_SLACK_BYTES:
            raise Violation("a copy costs far more than the data", f"{cost >> 20} MiB for {data >> 20} MiB")
