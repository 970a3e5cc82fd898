"""What the runners of stages and suites share. As a program, it checks the counts in its environment."""

import json
import os
import re
import signal
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

# With another value than a positive whole number, a test could pass without doing anything.
COUNTS = (
    *("MINUTES", "SECONDS_EACH", "ROUNDS", "RUNS", "KILLS", "AWAY", "BACKUP_MIB", "RECORDS", "SCHEDULED", "WEIR_POLICIES"),
    *("LOAD_SECONDS", "WEIR_LOAD_SECONDS", "WEIR_RENEWAL_SECONDS", "WEIR_TOKEN_SECONDS"),
    *(f"{kind}_RUNS" for kind in ("ARCHIVE", "BALANCE", "DAMAGE", "MISTAKE", "PROMOTION", "TRANSACTION")),
)
# These leave tests out, or let them test another server.
SELECTING = ("ONLY", "SUITE", "SEED", "ADAPTERS", "SCENARIOS", "LANGUAGES", "AGAINST", "BUILD_PREFIX")
# With these, the tools that run the tests repeat, omit or rewrite them.
OF_TOOLS = ("NEXTEST_RETRIES", "PYTEST_ADDOPTS", "PROPTEST_CASES", "INSTA_UPDATE", "INSTA_FORCE_PASS")
# These let tests rewrite what they should compare, even if they are empty.
REWRITING = ("WEIR_BLESS", "WEIR_RECORD")


def check_counts(variables: Mapping[str, str]) -> None:
    for name in COUNTS:
        if variables.get(name) and not re.fullmatch(r"[1-9][0-9]*", variables[name]):
            sys.exit(f"{name} is '{variables[name]}'; use a whole number from 1 on")


def weakening(variables: Mapping[str, str]) -> list[str]:
    """Returns the names of the variables with which a pass would prove less."""
    return [name for name in (*SELECTING, *OF_TOOLS) if variables.get(name)] + [name for name in REWRITING if name in variables]


def interrupt_at_signals() -> None:
    """Makes the signals that end a program act like Ctrl-C, except those that are ignored, as by nohup.

    make repeats a SIGTERM that its whole group gets. So only Ctrl-C itself can interrupt the clean-up after the first signal.
    """
    is_interrupted = False

    def interrupt(*_: object) -> None:
        nonlocal is_interrupted
        if not is_interrupted:
            is_interrupted = True
            raise KeyboardInterrupt

    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, interrupt)


def read_record(file: Path) -> dict[str, Any]:
    """Returns what an earlier run has saved, or nothing if that is missing or cut short."""
    try:
        return dict(json.loads(file.read_text()))
    except (FileNotFoundError, json.JSONDecodeError):
        return {}


if __name__ == "__main__":
    check_counts(os.environ)
