"""Does what the warnings advise. They must then go, and the backup must be complete."""

from ..processes import run
from .backup_steps import PAUSES_IN_HOURS, copy_by_hand, wait
from .client_steps import delete_tree
from .copies import is_large_stream, locate
from .life import SHARES, Life, Violation
from .share import RECYCLE_BIN, SharePath
from .status import Status, run_service
from .view import MADE_BY_ROOT, SIZE_LIMIT_MAX, is_unreadable, is_within

# A remedy can bring the next gap to light, such as that of a copy which a full disk has kept from being made.
ROUNDS_MAX = 3
SHORT_NAME_BYTES = 100


def carry_out_remedies(life: Life) -> None:
    for clock in life.clocks.values():
        clock.set_error(0)
    for obstacle in sorted(life.obstacles):
        life.counts["remedies", obstacle] += 1
        life.remove_obstacle(obstacle)
    for share in filter(life.is_nearly_full, SHARES):
        life.counts["remedies", "share full"] += 1
        life.set_limit(share, life.limits[share] + SIZE_LIMIT_MAX)
    for _ in range(ROUNDS_MAX):
        for gap in life.copy.gaps if life.copy else []:
            close_gap(life, gap)
        wait(life, PAUSES_IN_HOURS[0])
        if not life.copy.gaps:
            break
    else:
        raise Violation("a gap stays after its remedy", f"{life.copy.gaps[0]}")
    if "snapshots incomplete" in Status(life).warnings:
        hand_subvolumes_over(life)
    if Status(life).warnings:
        run_service(life, lambda status: status.warnings and Violation("a warning stays", *status.warnings.values()))


def close_gap(life: Life, gap: dict) -> None:
    if is_large_stream(gap):
        life.counts["remedies", "unreadable stream"] += 1
        (life.server.volume / gap["path"]).unlink(missing_ok=True)
        life.known_views.clear()
        return
    share, path = locate(gap)
    life.client(share)
    # A later step, or the remedy of another gap, may have moved the entry. The next copy then names its new path.
    if path not in life.view(share):
        return
    life.counts["remedies", gap["cause"]] += 1
    # On btrfs, renaming and deleting need room, too.
    life.make_room(share)
    if gap["cause"] == "device":
        life.host_path(share, *path).unlink()
        life.known_views.pop(share)
    elif gap["cause"] == "unreadable":
        delete_for_good(life, share, path)
    else:
        shorten(life, share, path)


def delete_for_good(life: Life, share: str, path: SharePath) -> None:
    with life.working_in(share) as client:
        client.delete(path)
    binned = [
        other for other, facts in life.view(share).items() if other[:1] == (RECYCLE_BIN,) and is_unreadable(facts)
    ]
    with life.working_in(share) as client:
        for other in binned:
            client.delete(other)


def shorten(life: Life, share: str, path: SharePath) -> None:
    """Renames the directories with long names above and beneath. Those in the recycle bin can only be deleted."""
    line = [other for other in life.view(share) if is_within(path, other) or is_within(other, path)]
    long = sorted((other for other in line if other and len(other[-1].encode()) > SHORT_NAME_BYTES), key=len)
    with life.working_in(share) as client:
        if path[0] == RECYCLE_BIN:
            delete_tree(client, long[0])
            return
        for other in reversed(long):
            client.rename(other, (*other[:-1], "short"))


def hand_subvolumes_over(life: Life) -> None:
    life.counts["remedies", "root's subvolume"] += 1
    for share in SHARES:
        if (path := life.host_path(share, f"{MADE_BY_ROOT}subvolume")).exists():
            life.make_room(share)
            run("btrfs", "property", "set", path, "ro", "false")
            run("chown", "nobody", path)
            life.known_views.pop(share, None)
    life.take_snapshot()


def repair_target(life: Life) -> None:
    life.counts["remedies", "target rotten"] += 1
    life.remove_obstacle("target rotten")
    copy_by_hand(life, "--full")
