"""Divides a client's blackout into the phases of a move, by the log of the volume's new owner."""

import dataclasses
import datetime
import itertools
import re
import statistics

GRANTED = "the volume is granted to this node"
MILESTONES = (GRANTED, "the volume is attached", "the volume is served")
PHASES = ("until the grant", "attach", "until served", "reconnect")


@dataclasses.dataclass
class Blackout:
    seconds: float
    # The duration of each of `PHASES`. None if the volume was not granted during the blackout.
    phases: list[float] | None


def last_time_of(message: str, node_log: str, begin: float, end: float) -> float | None:
    stamps = re.findall(rf"^(\d\S+Z) .*{message}", node_log, re.MULTILINE)
    times = (datetime.datetime.fromisoformat(stamp).timestamp() for stamp in stamps)
    return max((time for time in times if begin <= time <= end), default=None)


def divide_blackout(seconds: float, end: float, node_log: str) -> Blackout:
    """`end` is a wall-clock time."""
    begin = end - seconds
    times = [last_time_of(message, node_log, begin, end) for message in MILESTONES]
    if None in times:
        return Blackout(seconds, None)
    return Blackout(seconds, [later - earlier for earlier, later in itertools.pairwise([begin, *times, end])])


def describe_blackouts(blackouts: list[Blackout]) -> str:
    seconds = [blackout.seconds for blackout in blackouts]
    text = f"blackout {min(seconds):.2f} / {statistics.median(seconds):.2f} / {max(seconds):.2f} s"
    divided = [blackout.phases for blackout in blackouts if blackout.phases]
    if not divided:
        return text
    medians = map(statistics.median, zip(*divided, strict=True))
    return f"{text} ({', '.join(f'{name} {median:.2f}' for name, median in zip(PHASES, medians, strict=True))})"
