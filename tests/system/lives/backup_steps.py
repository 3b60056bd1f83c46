"""The steps that lead to a copy."""

from .case import step
from .clock import HOUR
from .copies import bounded_cost, judge_new_copy
from .life import DIARY, Life, Violation
from .status import FAILURES, UNFINISHED, Status, run_service

# Each is longer than any interval of the schedule, and the last two are longer than that of the proof.
PAUSES_IN_HOURS = (3, 3, 3, 30, 24 * 45)


@step(5, hours=PAUSES_IN_HOURS)
def wait(life: Life, hours):
    """The service must find that a copy is due, and make it or warn."""
    with life.working_in(DIARY) as client, client.create(("today",)) as handle:
        handle.write(0, life.dice.randbytes(8192))
    copies = life.target.copies()
    life.advance(hours * HOUR)

    def demand(status: Status) -> Violation | None:
        has_copied = life.target.copies() - copies and status.shows_new_copy
        if has_copied or "backup fails" in status.warnings and life.obstacles:
            return None
        if "backup fails" in status.warnings:
            return Violation("the backup fails without a cause", status.warnings["backup fails"])
        return Violation("no copy is made when one is due", f"{status.record}", *status.warnings.values())

    run_service(life, demand)


@step(1, option=("none", "full", "prove"))
def run_backup(life: Life, option):
    copy_by_hand(life, *[] if option == "none" else [f"--{option}"])


@step(2, at=tuple(range(2, 90)))
def kill_backup(life: Life, at):
    copy_by_hand(life, killed_at=at)


def copy_by_hand(life: Life, *options: str, killed_at: int = 0) -> None:
    # Copies are named by their second.
    life.advance(2)
    with bounded_cost(life):
        done = life.server.attempt_until(killed_at, "backup", "run", *options, *life.server.state)
    if done.returncode < 0:
        life.counts["kills", "backup run"] += 1
        if UNFINISHED in Status(life).warnings.get("backup fails", ""):
            life.counts["remedies", "unfinished copy"] += 1
            copy_by_hand(life)
        else:
            run_service(life)
    elif done.returncode == 0:
        if not judge_new_copy(life, is_complete=True):
            raise Violation("`backup run` succeeds without a copy", done.stdout)
        life.past_obstacles = set(life.obstacles)
        unchanged = Violation("the status does not show a new copy")
        run_service(life, lambda status: None if status.shows_new_copy else unchanged)
    elif life.obstacles:
        silent = Violation("the status does not warn of a failed backup", done.stdout)
        run_service(life, lambda status: None if status.warnings.keys() & FAILURES else silent)
    else:
        raise Violation("the backup fails without a cause", *done.stdout.splitlines()[-4:])
