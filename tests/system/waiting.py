"""Waiting for a condition."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
# A limit for what hangs, not a demand for speed. It covers the start of a debug build on a busy machine.
PATIENCE_SECONDS = 120


def poll(condition: Callable[[], T], seconds: float, interval: float = 1.0) -> T:
    """The first true result of the condition, or its last result when the time is over."""
    deadline = time.monotonic() + seconds
    while not (result := condition()) and time.monotonic() < deadline:
        time.sleep(interval)
    return result


def wait_until(what: str, condition: Callable[[], T], seconds: float, interval: float = 1.0) -> T:
    result = poll(condition, seconds, interval)
    if not result:
        raise AssertionError(f"not within {seconds:.0f} s: {what}")
    return result


def until(what: str, condition: Callable[[], T]) -> T:
    """For a condition that is cheap to test, and has no deadline of its own."""
    return wait_until(what, condition, PATIENCE_SECONDS, 0.25)
