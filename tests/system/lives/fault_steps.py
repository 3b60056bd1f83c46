"""What goes wrong: clocks, disks, the line to the target, and the node."""

from . import disks
from .backup_steps import copy_by_hand, wait
from .case import step
from .clock import DAY
from .copies import compare, restore
from .life import DIARY, FOLDERS, SHARES, Life, Violation
from .remedies import carry_out_remedies, repair_target
from .status import FAILURES, Status
from .targets import PROOF_INTERVAL_HOURS
from .view import digest

# Each block of the disk has one of these at its start.
MARK_BYTES = 64


@step(3, site=("cluster", "site"), days=(40, 400, -3, -400, 0))
def set_clock(life: Life, site, days):
    life.clocks[site].set_error(days * DAY)


@step()
def fill_volume(life: Life):
    if "volume full" not in life.obstacles:
        life.add_obstacle("volume full")
        life.ballasts["volume full"] = disks.Ballast(life.server.volume)


@step()
def fill_target(life: Life):
    if "target full" not in life.obstacles:
        life.add_obstacle("target full")
        life.ballasts["target full"] = disks.Ballast(life.target.disk)


@step()
def unplug_target(life: Life):
    """Plugs it in again the next time."""
    if "target away" in life.obstacles:
        life.remove_obstacle("target away")
    else:
        life.add_obstacle("target away")
        life.target.go_away()


@step(0.5)
def kill_node(life: Life):
    life.make_room()
    life.restart_node()


@step(2, needs_btrfs=True, share=tuple(SHARES), folder=tuple(FOLDERS), part=("data", "data", "stream"))
def rot_volume(life: Life, share, folder, part):
    """Writes a photo the first time, and damages it the next. Without checksums, XFS would serve the damage as data."""
    path, stream = (*FOLDERS[folder], "photo"), ":thumbnail" if part == "stream" else ""
    with life.working_in(share) as client:
        is_new = not client.exists(path)
        with client.create(path, stream) as handle:
            if handle.open.end_of_file == 0:
                content = life.dice.randbytes(20_000)
                handle.write(0, content)
                life.photos.append(content)
        if is_new and life.dice.random() < 0.5:
            return
    while life.photos:
        content = life.photos.pop()
        life.excuses.rotten.add(digest(content))
        disks.damage(life.server.image, life.server.volume, content[8192:][:MARK_BYTES])
    life.known_views.clear()


@step(1, proof=("scheduled", "by-hand"))
def rot_target(life: Life, proof):
    """Nobody can know of the damage before the next proof. After it, the newest copy is whole, or the status warns."""
    content = life.dice.randbytes(200_000)
    life.make_room()
    with life.working_in(DIARY) as client, client.create(("letter",)) as handle:
        handle.write(0, content)
    carry_out_remedies(life)
    life.target.damage(content[8192:][:MARK_BYTES], life.dice)
    life.add_obstacle("target rotten")
    if proof == "scheduled":
        wait(life, PROOF_INTERVAL_HOURS + 1)
    else:
        copy_by_hand(life, "--prove")
    if Status(life).warnings.keys() & FAILURES:
        repair_target(life)
        return
    life.remove_obstacle("target rotten")
    life.copy.views = life.views()
    if lines := compare(life, life.copy, restore(life)):
        raise Violation("a proof misses damage at the target", *lines)
