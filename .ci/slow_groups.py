#!/usr/bin/env python3
"""Chooses among the groups in slow_groups.toml, and prints the reasons. TURN in the environment rotates them."""

import argparse
import os
import subprocess
import sys
import time
import tomllib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[1]
GROUPS_MAX = 2
# A clone does not know which commit CI has seen last. The commits of one push are made within a few hours,
# and the push before it may have failed.
RECENT_HOURS = 12


@dataclass(frozen=True)
class Group:
    """The comment in slow_groups.toml explains the fields."""

    name: str
    steps: Sequence[str]
    seconds: int
    paths: Sequence[str]
    required_by: Sequence[str] = ()
    needs_history: bool = False


@dataclass(frozen=True)
class History:
    # The files that recent commits have changed, added or removed.
    changed: list[str]
    # False in a shallow clone, and without git.
    is_complete: bool


@dataclass(frozen=True)
class Candidate:
    group: Group
    reason: str


def read_groups() -> list[Group]:
    tables = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
    return [Group(name, **table) for name, table in tables.items()]


def read_history(repository: Path) -> History:
    def git(*arguments: str) -> str:
        command = ["git", "--git-dir", repository / ".git", *arguments]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    if not (repository / ".git").exists():
        return History([], is_complete=False)
    since = int(git("log", "-1", "--format=%ct")) - RECENT_HOURS * 3600
    # The oldest commit of a shallow clone has no parent, and would seem to add every file.
    files = git("log", f"--max-age={since}", "--min-parents=1", "--no-renames", "--name-only", "--format=", "-z")
    is_shallow = git("rev-parse", "--is-shallow-repository").strip() == "true"
    return History(sorted(set(files.split("\0")) - {""}), is_complete=not is_shallow)


def first_change(paths: Sequence[str], history: History) -> str | None:
    prefixes = tuple(f"{path}/" for path in paths)
    return next((file for file in history.changed if f"{file}/".startswith(prefixes)), None)


def rotated(candidates: list[Candidate], turn: int) -> list[Candidate]:
    start = turn % len(candidates) if candidates else 0
    return candidates[start:] + candidates[:start]


def rank(groups: list[Group], history: History, turn: int) -> list[Candidate]:
    """The required groups, then those with a changed path in turn, then the others in turn."""
    required, changed, others = [], [], []
    for group in groups:
        if group.needs_history and not history.is_complete:
            print(f"== group {group.name}: left out, because it builds a release, and this clone lacks the history")
        elif file := first_change(group.required_by, history):
            required.append(Candidate(group, f"required by a recent change of {file}"))
        elif file := first_change(group.paths, history):
            changed.append(Candidate(group, f"a recent commit has changed {file}"))
        else:
            others.append(Candidate(group, "no recent change, but it is next in turn"))
    print(f"== files changed in the {RECENT_HOURS} hours before the last commit: {len(history.changed)}")
    print(
        f"== groups that they concern: {', '.join(candidate.group.name for candidate in required + changed) or 'none'}"
    )
    return required + rotated(changed, turn) + rotated(others, turn)


def run_groups(candidates: list[Candidate], seconds_left: Callable[[], float], run: Callable[[Group], bool]) -> bool:
    """Runs the first candidates that fit into the time. True if all of them pass."""
    results = []
    for candidate in candidates:
        if len(results) == GROUPS_MAX:
            break
        group, left = candidate.group, seconds_left()
        if group.seconds > left:
            print(
                f"== group {group.name}: NOT STARTED, because it may take {group.seconds} s, and {left:.0f} s are left"
            )
            continue
        print(f"== group {group.name} ({' '.join(group.steps)}): {candidate.reason}", flush=True)
        results.append(run(group))
    return all(results)


def run_steps(group: Group) -> bool:
    started_at = time.monotonic()
    status = subprocess.run([REPOSITORY / "tests/run", *group.steps]).returncode
    print(f"== group {group.name}: {time.monotonic() - started_at:.0f} s of the {group.seconds} s that it may take")
    return status == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--run-within", type=int, metavar="SECONDS", help="also run the groups, as far as they fit")
    limit = parser.parse_args().run_within
    candidates = rank(read_groups(), read_history(REPOSITORY), int(os.environ.get("TURN", "0")))
    if limit is None:
        run_groups(candidates, lambda: float("inf"), lambda _: True)
        return 0
    deadline = time.monotonic() + limit
    return 0 if run_groups(candidates, lambda: deadline - time.monotonic(), run_steps) else 1


if __name__ == "__main__":
    sys.exit(main())
