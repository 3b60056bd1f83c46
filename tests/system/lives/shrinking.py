"""Shortens a case that fails."""

from collections.abc import Callable

from .case import Case, Step


def shrink(case: Case, fails: Callable[[Case], bool]) -> Case:
    """Drops ever shorter runs of steps, and then resets arguments, for as long as the case fails."""
    length = len(case.steps)
    while length > 1:
        length = (length + 1) // 2
        for start in reversed(range(0, len(case.steps), length)):
            shorter = case.with_steps(case.steps[:start] + case.steps[start + length :])
            if fails(shorter):
                case = shorter
    # Steps meet in one place, so an argument is reset in all of them at once.
    for argument in sorted({name for step in case.steps for name in step.special_arguments}):
        simpler = case.with_steps(
            Step(step.name, {name: value for name, value in step.arguments.items() if name != argument})
            for step in case.steps
        )
        if fails(simpler):
            case = simpler
    return case
