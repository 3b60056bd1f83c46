"""Judges `holdfast status`: each warning must have a cause, and each gap or failure of the backup a warning."""

import re
import subprocess
import time
from collections.abc import Callable

from .copies import bounded_cost, judge_new_copy
from .life import Life, Violation
from .server import await_jobs, running_children
from .view import MADE_BY_ROOT

# The node measures its volumes only every few seconds. Unlike a deadline, polls slow down with the machine.
PATIENCE_POLLS, POLL_PAUSE_MAX_SECONDS = 40, 0.5
# An overloaded machine causes these.
SLOW_LOG = re.compile(r"(node \d: )?log: ")
WARNINGS = {
    "backup lacks entries": "the backup of volume 1 lacks",
    "backup fails": "the backup of volume 1 fails",
    "backup overdue": "the backup of volume 1 is overdue",
    "backup damaged": "the backup of volume 1 is damaged",
    "backup not proved": "the backup of volume 1 is not proved",
    "backup cannot free space": "the backup of volume 1 cannot free space",
    "volume full": "volume 1 is (nearly )?full",
    "share full": 'share "[a-z]+" is (nearly )?full',
    "restores untidied": "restores of volume 1 cannot be tidied",
    "snapshots fail": "snapshots of volume 1 fail",
    "snapshots incomplete": "snapshots of volume 1 are incomplete",
}
UNFINISHED = "the last attempt has not ended"
# One of these follows each `backup run` that has not succeeded.
FAILURES = {"backup fails", "backup damaged", "backup not proved", "backup cannot free space"}


class Status:
    def __init__(self, life: Life) -> None:
        reply = life.server.status()
        findings = [] if reply["health"] == "OK" else reply["findings"]
        self.warnings = {classify(text): text for text in findings if not SLOW_LOG.match(text)}
        backups = (reply["nodes"][0]["maintenance"] or {}).get("backups")
        self.record = backups[0] if backups else {}
        # The time of the newest copy.
        self.copied = self.record.get("copied")
        self.shows_new_copy = self.copied not in (None, life.copied)


def classify(finding: str) -> str:
    return next((kind for kind, pattern in WARNINGS.items() if re.match(pattern, finding)), "unknown")


def has_cause(life: Life, kind: str, text: str) -> bool:
    match kind:
        case "backup fails" if UNFINISHED in text:
            return life.counts["kills", "backup run"] > 0
        case "backup lacks entries":
            return bool(life.copy and life.copy.gaps)
        case "backup fails" | "backup overdue" | "backup not proved" | "backup cannot free space":
            return bool(life.past_obstacles)
        case "backup damaged":
            return "target rotten" in life.past_obstacles
        case "volume full" | "snapshots fail":
            return "volume full" in life.obstacles
        case "share full":
            return life.is_nearly_full(text.split('"')[1])
        case "restores untidied":
            return "volume full" in life.past_obstacles
        case "snapshots incomplete":
            return f"{MADE_BY_ROOT}subvolume" in text
    return False


def objection(life: Life, status: Status) -> Violation | None:
    for kind, text in status.warnings.items():
        if not has_cause(life, kind, text):
            is_failure = kind == "backup fails"
            return Violation("the backup fails without a cause" if is_failure else "a warning has no cause", text)
    if life.copy and life.copy.gaps and "backup lacks entries" not in status.warnings:
        return Violation("the status does not warn of a gap", f"{life.copy.gaps[0]}")
    return None


def run_service(life: Life, demand: Callable[[Status], Violation | None] = lambda status: None) -> Status:
    """Runs the maintenance service until the status is right and meets the demand. Judges each copy that it makes."""
    with bounded_cost(life), life.server.maintenance() as service:
        for poll in range(PATIENCE_POLLS):
            time.sleep(min(0.05 * (poll + 1), POLL_PAUSE_MAX_SECONDS))
            status = status_at_rest(life, service)
            if life.target.copies() - life.judged_copies and not demand(status):
                accept_copy(life, status)
            if not (violation := demand(status) or objection(life, status)):
                break
    if violation:
        raise violation
    life.copied = status.copied or life.copied
    # The service may have started a job just before it was stopped.
    return run_service(life) if life.target.copies() - life.judged_copies else status


def status_at_rest(life: Life, service: subprocess.Popen) -> Status:
    while True:
        await_jobs(service)
        status = Status(life)
        if not running_children(service.pid):
            return status


def accept_copy(life: Life, status: Status) -> None:
    """A job that has failed can have left something at the target, too."""
    judge_new_copy(life, is_complete=status.shows_new_copy)
    if status.shows_new_copy:
        life.past_obstacles = set(life.obstacles)


def judge_status(life: Life) -> None:
    """Follows each step. The service gets its chance first, because it runs all the time on a real host."""
    status = Status(life)
    if objection(life, status):
        status = run_service(life)
    life.counts.update(("warnings", kind) for kind in status.warnings)
