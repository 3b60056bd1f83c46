"""Plays one case in a sandbox, and judges each of its steps."""

import collections
import contextlib
import dataclasses
import os
import random
import time
import traceback
from pathlib import Path

from .case import Case
from .life import Life, Violation
from .remedies import carry_out_remedies
from .sandbox import Sandbox, publish
from .status import judge_status

REPORTED_LOG_LINES = 3


@dataclasses.dataclass
class Outcome:
    # By a heading and a name, such as ("warnings", "backup fails").
    counts: collections.Counter
    played_steps: int = 0
    broken_rule: str | None = None
    report: str = ""


def start(program: Path, case: Case, is_verbose: bool = False) -> Sandbox:
    return Sandbox(lambda: live(publish(program), case, is_verbose))


def play(program: Path, case: Case, is_verbose: bool = False) -> Outcome:
    return start(program, case, is_verbose).result()[0]


def live(program: Path, case: Case, is_verbose: bool) -> Outcome:
    outcome, begun = Outcome(collections.Counter()), time.monotonic()

    def announce(what: object) -> None:
        if is_verbose:
            print(f"{time.monotonic() - begun:5.1f} s, {sum(os.times()[:4]):4.1f} s of CPU: {what}", flush=True)

    with contextlib.ExitStack() as exits:
        life = None
        try:
            life = Life(program, case, outcome.counts, exits)
            for step in case.steps:
                announce(step)
                outcome.played_steps += 1
                outcome.counts["steps", step.name] += 1
                # The data of a step does not depend on the other steps, unless they are equal.
                life.dice = random.Random(f"{step} {outcome.counts['steps', step.name]}")
                step.play(life)
                judge_status(life)
            announce("the remedies, and the last copy")
            carry_out_remedies(life)
            announce("the end")
        except Violation as violation:
            outcome.broken_rule, outcome.report = violation.rule, str(violation)
        except Exception as error:
            place = traceback.extract_tb(error.__traceback__)[2:][:1]
            outcome.broken_rule = f"{type(error).__name__} in {place[0].name if place else 'a step'}"
            outcome.report = f"{outcome.broken_rule}\n{traceback.format_exc()[-3000:]}"
        if outcome.broken_rule and life:
            for log in sorted(life.server.directory.glob("*.log")):
                lines = log.read_text(errors="replace").splitlines()
                lines = [line for line in lines if " INFO " not in line][-REPORTED_LOG_LINES:]
                outcome.report += "".join(f"\n{log.name}: {line:.400}" for line in lines)
    return outcome
