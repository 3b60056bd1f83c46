"""A slice of the generated lives: recorded cases, and a seed for each file system and target. See `lives`."""

import os
import re

import pytest

from .lives.case import SETUPS, Case
from .lives.generator import generate
from .lives.playing import start
from .lives.shrinking import shrink

# Each has shown a fault.
RECORDED = {
    "long path": "btrfs send; write; lengthen_path; restore_snapshot",
    "damage and devices": "btrfs send; rot_volume; rot_volume; make_special_file; make_subvolume; take_snapshot",
    "beyond the limit": "btrfs send; set_limit; take_snapshot; repeat_backup_set",
    "wrong clocks": "btrfs send; set_clock; set_clock site=site; wait",
    "thin disk": "btrfs send; trim_thin_disk; wait; trim_thin_disk",
    "killed restore": "btrfs restic; restore_snapshot share=homes killed_at=10; restore_snapshot share=homes",
    "remote time": "btrfs restic; set_metadata year=2400",
}
SEEDS = 500
# Each of these takes the node most of a minute, so they are left to the long run.
SLOW_ARGUMENTS = "shape=(longest|most)"


def seed_of_turn(setup: int) -> int:
    seeds = range(1 + setup, 1 + SEEDS, len(SETUPS))
    quick = [seed for seed in seeds if not re.search(SLOW_ARGUMENTS, str(generate(seed)))]
    return quick[int(os.environ.get("TURN", "0")) % len(quick)]


CASES = {name: Case.parse(text) for name, text in RECORDED.items()}
CASES |= {f"seed {seed}": generate(seed) for seed in map(seed_of_turn, range(len(SETUPS)))}


@pytest.fixture(scope="module")
def sandboxes(program, request):
    """Lives mostly wait, so all that are selected start at once."""
    tests = [item for item in request.session.items if "sandboxes" in item.fixturenames]
    return {name: start(program, CASES[name]) for name in (test.callspec.params["name"] for test in tests)}


@pytest.mark.root
@pytest.mark.parametrize("name", CASES)
def test_the_newest_backup_restores_or_the_status_names_what_is_missing(sandboxes, name):
    outcome, _ = sandboxes[name].result()
    assert not outcome.broken_rule, f"{outcome.report}\ntests/lives --case '{CASES[name]}'"


def test_the_text_of_a_case_plays_the_same_steps():
    for case in map(generate, range(SEEDS)):
        parsed = Case.parse(str(case))
        assert [step.defaults | step.arguments for step in parsed.steps] == [step.arguments for step in case.steps]


def test_a_case_shrinks_to_the_steps_and_arguments_that_its_failure_needs():
    def fails(case):
        return "fill_target" in str(case) and "days=-3" in str(case)

    case = Case.parse("xfs restic; write; set_clock site=site days=-3; clone; wait; link; fill_target; resize")
    assert str(shrink(case, fails)) == "xfs restic; set_clock days=-3; fill_target"
