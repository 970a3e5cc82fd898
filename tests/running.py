"""What the runners of stages and suites share."""

import json
import re
import signal
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

# With another value than a positive whole number, a test could pass without doing anything.
COUNTS = (
    *("MINUTES", "SECONDS_EACH", "ROUNDS", "RUNS"),
    *(f"{kind}_RUNS" for kind in ("ARCHIVE", "BALANCE", "DAMAGE", "MISTAKE", "PROMOTION", "TRANSACTION")),
)
# With one of these, tests are left out, test another server, or rewrite what they should compare.
DEVIATIONS = ("ONLY", "SUITE", "SEED", "ADAPTERS", "SCENARIOS", "LANGUAGES", "AGAINST", "WEIR_BLESS")


def check_counts(variables: Mapping[str, str]) -> None:
    for name in COUNTS:
        if variables.get(name) and not re.fullmatch(r"[1-9][0-9]*", variables[name]):
            sys.exit(f"{name} is '{variables[name]}'; use a whole number from 1 on")


def deviations(variables: Mapping[str, str]) -> list[str]:
    """WEIR_BLESS acts even if it is empty."""
    return [name for name in DEVIATIONS if variables.get(name) or (name == "WEIR_BLESS" and name in variables)]


def interrupt_at_signals() -> None:
    """Makes the signals that end a program act like Ctrl-C, except those that are ignored, as by nohup."""
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)


def read_record(file: Path) -> dict[str, Any]:
    """Returns what an earlier run has saved, or nothing if that is missing or cut short."""
    try:
        return dict(json.loads(file.read_text()))
    except (FileNotFoundError, json.JSONDecodeError):
        return {}
