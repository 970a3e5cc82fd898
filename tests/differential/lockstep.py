"""Runs a program against two brokers, step by step, and finds the first difference.

No protocol says that nothing more will arrive. So each broker is the other's barrier: after a step, both are observed
through round trips until they agree. A slow broker delays the next step, and does not change its outcome.
"""

import time
from collections.abc import Callable
from typing import Any, NamedTuple

from program import Program, Step, unrolled


class Server(NamedTuple):
    # The port of each protocol on 127.0.0.1. A restart changes them.
    ports: dict[str, int]
    # An original keeps running instead. Programs restart only where a clean restart should not be noticed.
    restart: Callable[[], None] = lambda: None


class Driver:
    """One run of a program at one broker. Each step is a method, which does nothing where the step makes no sense."""

    def observe(self) -> dict[str, Any]:
        """Makes a round trip on each connection, and returns what the clients have seen."""
        raise NotImplementedError

    def is_busy(self) -> bool:
        """Returns true if the last observation has shown that the broker still has work to do."""
        return False

    def is_comparable(self) -> bool:
        """Returns false once the run has reached an intended difference that no pattern of steps can predict."""
        return True

    def close(self) -> None:
        raise NotImplementedError


class Patience(NamedTuple):
    # Number of consecutive observations that must agree before the next step.
    agreements: int
    # Outcomes differ once they have not changed for this many observations, and for this many seconds.
    observations: int
    seconds: float


class Difference(NamedTuple):
    position: int
    step: Step
    path: tuple[str, ...]
    original: Any
    weir: Any

    @property
    def kind(self) -> str:
        """What differs, without the names of clients and queues. It stays the same while a program shrinks."""
        return "/".join(part.split()[0] for part in self.path)

    def __str__(self) -> str:
        return f"# after {self.step}, {'/'.join(self.path)}\n#   original: {self.original}\n#   Weir:     {self.weir}"


def first_difference(original: Any, weir: Any, path: tuple[str, ...] = ()) -> tuple[tuple[str, ...], Any, Any]:
    if isinstance(original, dict) and isinstance(weir, dict):
        for key in original | weir:
            if original.get(key) != weir.get(key):
                return first_difference(original.get(key), weir.get(key), (*path, key))
    return path, original, weir


def columns(messages: list[dict[str, Any]]) -> dict[str, list[Any]]:
    """Lists each field separately, so that a difference names the field. A wrong order shows in the first one."""
    names = dict.fromkeys(["body", *(name for message in messages for name in message)])
    return {name: [message.get(name) for message in messages] for name in names}


def attempt(action: Callable[..., Any], /, *operands: Any, **options: Any) -> Any:
    try:
        return action(*operands, **options)
    except (ConnectionError, TimeoutError) as error:
        return f"failed: {error!r}"


def converge(drivers: list[Driver], patience: Patience) -> list[Any]:
    """Returns the observations of both drivers once they agree, or once they have stopped changing."""
    previous = None
    while True:
        observed = [attempt(driver.observe) for driver in drivers]
        if observed != previous:
            previous = observed
            changed_at = time.monotonic()
            count = 0
        count += 1

        if observed[0] == observed[1] and not any(driver.is_busy() for driver in drivers):
            if count >= patience.agreements:
                return observed
        elif count >= patience.observations and time.monotonic() - changed_at >= patience.seconds:
            return observed
        else:
            # This only leaves the processor to the brokers.
            time.sleep(min(0.004 * 2**count, patience.seconds / patience.observations))


def compare(
    program: Program, drivers: list[Driver], patience: Patience, is_intended: Callable[[Step, Any, Any], bool]
) -> Difference | None:
    """`drivers` has the original first."""
    for position, step in unrolled(program):
        answers = [attempt(getattr(driver, step.name), *step.operands, **step.options) for driver in drivers]
        if not drivers[0].is_comparable():
            break
        if answers[0] != answers[1] and not is_intended(step, *answers):
            return Difference(position, step, *first_difference(*answers, (step.name,)))

        original, weir = converge(drivers, patience)
        if not drivers[0].is_comparable():
            break
        if original != weir:
            return Difference(position, step, *first_difference(original, weir))
        if isinstance(original, str):
            raise ConnectionError(f"neither broker can be observed after {step}: {original}")
    return None
