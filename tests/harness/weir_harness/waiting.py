"""Bounded waits for a condition."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
# Seconds for which a test waits for something that it expects.
PATIENCE = 90


def poll(observe: Callable[[], T], is_expected: Callable[[T], bool] = bool, patience: float = PATIENCE) -> T:
    """Returns the first expected observation, or the last observation once the time is up."""
    end = time.monotonic() + patience
    while not is_expected(observed := observe()) and time.monotonic() < end:
        time.sleep(0.03)
    return observed


def until(observe: Callable[[], T], what: str = "a condition", patience: float = PATIENCE) -> T:
    observed = poll(observe, patience=patience)
    assert observed, f"timed out waiting for: {what}"
    return observed
