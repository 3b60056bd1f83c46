"""The ways in which the node of a client ends, and what programs have seen of each."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field

from ..booted.network import FLOATING_ADDRESS
from ..cluster import NODES
from .client import Step
from .floating_share import FloatingShare, Storage

DOWNTIME_SECONDS = 1


def drain(share: FloatingShare, node: int) -> None:
    share.administer("node", "drain", node)
    share.administer("node", "resume", node)


def move(share: FloatingShare, node: int) -> None:
    successor = node % len(NODES) + 1
    if share.storage is Storage.MOVING:
        share.administer("volume", "move", 1, "--to", successor)
        return
    share.administer("address", "move", FLOATING_ADDRESS, successor)
    while share.holder() != successor:
        time.sleep(0.3)


def restart(share: FloatingShare, node: int) -> None:
    """As in an update, which restarts each node."""
    share.cluster.stop(node)
    share.cluster.start(node)


def kill(share: FloatingShare, node: int) -> None:
    share.cluster.kill(node)
    time.sleep(DOWNTIME_SECONDS)
    share.cluster.start(node)


Fault = Callable[[FloatingShare, int], None]
PLANNED_STOPS: list[Fault] = [drain, move, restart]


@dataclass
class Observation:
    """What has followed one fault."""

    fault: str
    began_at: float
    steps: list[Step] = field(default_factory=list)
    # Of a client that replays its requests, and tries to connect every 0.2 s. That is the move itself.
    replaying_pause: float = 0.0
    # The paths of opens that the Linux client has neither reclaimed nor closed.
    abandoned: list[str] = field(default_factory=list)
    # Those of them for which it has sent a CLOSE on its new connection.
    unclosed: list[str] = field(default_factory=list)

    @property
    def pause(self) -> float:
        return max((step.seconds for step in self.steps if step.program == "probe"), default=0.0)

    @property
    def errors(self) -> list[Step]:
        return [step for step in self.steps if step.error]

    def __str__(self) -> str:
        lines = [f"{self.fault}: pause {self.pause:.1f} s, with replays {self.replaying_pause:.1f} s"]
        lines += [f"    {step.program} after {step.time - self.began_at:.1f} s: {step.error}" for step in self.errors]
        lines += [f"    {len(self.abandoned)} abandoned, such as {path}" for path in self.abandoned[:1]]
        lines += [f"    open despite its CLOSE: {path}" for path in self.unclosed]
        return "\n".join(lines)
