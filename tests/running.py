"""What the runners of stages and suites share."""

import json
import signal
from pathlib import Path
from typing import Any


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
