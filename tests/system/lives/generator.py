"""Makes the life of a seed."""

import random

from . import administrator_steps, backup_steps, client_steps, fault_steps, restore_steps
from .case import KINDS, SETUPS, Case, Step

# How many kinds of steps a life takes from each module. With few kinds and places, steps meet each other's results.
KINDS_PER_LIFE = {client_steps: 5, administrator_steps: 2, fault_steps: 2, restore_steps: 1}
PLACES = ("share", "folder", "name")
SEASONS, STEPS_PER_SEASON = (2, 2, 3), (4, 8)


def generate(seed: int) -> Case:
    """Seasons of work and trouble. Between two of them, a copy is due or is started."""
    dice = random.Random(seed)
    file_system, target = SETUPS[seed % len(SETUPS)]
    places = {}

    def choose_kinds(module, count: int) -> list[str]:
        kinds = {name: kind for name, kind in KINDS.items() if kind.play.__module__ == module.__name__}
        names = [name for name, kind in kinds.items() if file_system == "btrfs" or not kind.needs_btrfs]
        return dice.choices(names, [KINDS[name].weight for name in names], k=count)

    def choose_value(argument: str, values: tuple) -> object:
        if argument in PLACES:
            first, second = places.setdefault((argument, values), dice.choices(values, k=2))
            return first if dice.random() < 0.75 else second
        return dice.choice(values)

    def make_step(name: str) -> Step:
        return Step(
            name, {argument: choose_value(argument, values) for argument, values in KINDS[name].choices.items()}
        )

    kinds = [name for module, count in KINDS_PER_LIFE.items() for name in choose_kinds(module, count)]
    names = []
    for season in range(dice.choice(SEASONS)):
        names += choose_kinds(backup_steps, 1) if season else []
        names += dice.choices(kinds, k=dice.randint(*STEPS_PER_SEASON))
    return Case(file_system, target, tuple(map(make_step, names)))
