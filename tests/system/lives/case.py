"""A life as text: its file system and target, and a line for each step. Any part of a case is a case again."""

import dataclasses
import re
from collections.abc import Callable
from typing import Self

# Copies by `btrfs send` need btrfs.
SETUPS = (("btrfs", "send"), ("btrfs", "restic"), ("xfs", "restic"))


@dataclasses.dataclass(frozen=True)
class Kind:
    play: Callable
    # The values of each argument. The first is the default, towards which a case shrinks.
    choices: dict[str, tuple]
    weight: float
    needs_btrfs: bool


KINDS: dict[str, Kind] = {}


def step(weight: float = 1, needs_btrfs: bool = False, **choices: tuple) -> Callable:
    """Registers a function as a kind of step. It gets the life, and must make whatever it needs and does not find."""

    def register(play: Callable) -> Callable:
        KINDS[play.__name__] = Kind(play, choices, weight, needs_btrfs)
        return play

    return register


@dataclasses.dataclass(frozen=True)
class Step:
    name: str
    arguments: dict[str, object]

    @property
    def defaults(self) -> dict[str, object]:
        return {name: values[0] for name, values in KINDS[self.name].choices.items()}

    @property
    def special_arguments(self) -> dict[str, object]:
        return {name: value for name, value in self.arguments.items() if value != self.defaults[name]}

    def play(self, life) -> None:
        KINDS[self.name].play(life, **self.defaults | self.arguments)

    def __str__(self) -> str:
        return " ".join([self.name, *(f"{name}={value}" for name, value in self.special_arguments.items())])

    @classmethod
    def parse(cls, text: str) -> Self:
        name, *words = text.split()
        if name not in KINDS:
            raise ValueError(f"there is no step {name}, only {', '.join(KINDS)}")
        pairs = [word.partition("=")[::2] for word in words]
        if unknown := {argument for argument, _ in pairs} - KINDS[name].choices.keys():
            raise ValueError(f"{name} has no argument {unknown.pop()}, only {', '.join(KINDS[name].choices)}")
        return cls(
            name, {argument: int(value) if re.fullmatch(r"-?\d+", value) else value for argument, value in pairs}
        )


@dataclasses.dataclass(frozen=True)
class Case:
    file_system: str
    target: str
    steps: tuple[Step, ...]

    def __str__(self) -> str:
        return "; ".join([f"{self.file_system} {self.target}", *map(str, self.steps)])

    def with_steps(self, steps) -> Self:
        return dataclasses.replace(self, steps=tuple(steps))

    @classmethod
    def parse(cls, text: str) -> Self:
        setup, *steps = text.split(";")
        if tuple(setup.split()) not in SETUPS:
            raise ValueError(f"a case begins with one of: {', '.join(map(' '.join, SETUPS))}")
        return cls(*setup.split(), tuple(map(Step.parse, steps)))
