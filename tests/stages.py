#!/usr/bin/env python3
"""Runs the stages of stages.toml: all for `make test`, or for `make check` those that a change can affect."""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
import tomllib
from dataclasses import dataclass, field, replace
from pathlib import Path

from changes import (
    EVERYTHING,
    ROOT,
    Reach,
    changed_files,
    is_below,
    load_crates,
    reach_of,
)
from running import COUNTS, check_counts, interrupt_at_signals, read_record, weakening

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
LOGS = TARGET / "test-logs"
DURATIONS = Path(os.environ.get("WEIR_CACHE", Path.home() / ".cache/weir")) / "stages.json"
NEXTEST = "cargo nextest run --locked --workspace --status-level=pass"
PROGRESS_SECONDS = 30
# Ends a process of the lane `computing` that loops. The clock cannot tell, because the other lane may leave it no time.
PROCESSOR_SECONDS_MAX = 2400
# CI shows only the last 20 lines, and they must hold the summary.
NAMED_FAILURES_MAX = 6
SHOWN_LINES = 80
PLANNED_RUNS = "RUNS=1000"  # the Makefile always sets it


@dataclass
class Stage:
    name: str
    subject: str
    lane: str
    seconds: float
    tests: str = ""
    command: str = ""
    paths: list[str] | None = None
    protocols: list[str] | None = None

    def script(self) -> str:
        return self.command or f"{NEXTEST} --filterset '{self.tests}'"

    def is_affected(self, files: list[str], reach: Reach) -> bool:
        if self.paths is None or any(is_below(file, [*self.paths, *EVERYTHING]) for file in files):
            return True
        if self.protocols is None:
            return False
        return reach.has_new_programs or not reach.protocols.isdisjoint(self.protocols)


def load() -> list[Stage]:
    table = tomllib.loads((ROOT / "tests/stages.toml").read_text())
    return [Stage(name, **fields) for name, fields in table.items()]


def narrow(stages: list[Stage], files: list[str], reach: Reach) -> list[Stage]:
    """Returns the stages and tests that a change can affect."""
    narrowed = []
    for stage in stages:
        if stage.tests:
            tests = f"({stage.tests}) & ({reach.filterset()})"
            narrowed.append(replace(stage, command=f"{NEXTEST} --no-tests=pass --filterset '{tests}'"))
        elif stage.is_affected(files, reach):
            narrowed.append(stage)
    return narrowed


def expected_minutes(stages: list[Stage], measured: dict[str, float]) -> int:
    lanes: dict[str, float] = {}
    for stage in stages:
        lanes[stage.lane] = lanes.get(stage.lane, 0) + measured.get(stage.name, stage.seconds)

    first = lanes.pop("first", 0)
    return max(1, round((first + max(lanes.values(), default=0)) / 60))


def announce(stages: list[Stage], measured: dict[str, float]) -> str:
    first = [stage for stage in stages if stage.lane == "first"]
    tests = [stage for stage in stages if stage.lane != "first"]
    is_measured = all(stage.name in measured for stage in tests)
    basis = "as last time" if is_measured else "on two cores"

    if (TARGET / "debug/weir-operator").exists():
        return f"The tests take about {expected_minutes(tests, measured)} minutes {basis}, after compiling what has changed."
    compiling = expected_minutes(first, {})
    return f"This takes about {compiling + expected_minutes(tests, measured)} minutes on two cores, {compiling} of them to compile."


def clock(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"


def progress(log: str) -> str:
    """Returns how far Cargo, nextest or pytest has come."""
    marks = re.findall(r"\] \(?\s*(\d+/\d+)[:)]|\[\s*(\d+%)\]", log)
    return "".join(marks[-1]) if marks else ""


def counts(log: str) -> str:
    """Returns the totals that nextest or pytest has printed."""
    totals = re.findall(r"Summary \[.*\] \S+ tests? run: (.*)|^=* ?(\d+ (?:passed|failed).*) in \d", log, re.MULTILINE)
    parts = re.findall(r"\d+ (?:passed|failed|timed out|errors?)", "".join(totals[-1])) if totals else []
    return ", ".join(parts)


def failed_tests(log: str) -> list[str]:
    nextest = r"^\s*(?:FAIL|TIMEOUT|SIG[A-Z]+) \[.*?\] (?:\(.*?\) )?\S+ (\S+)$"
    found = re.findall(rf"{nextest}|^(?:FAILED|ERROR) (\S+::\S+)", log, re.MULTILINE)
    return list(dict.fromkeys("".join(groups) for groups in found))


@dataclass
class Run:
    """A stage that has been started."""

    stage: Stage
    process: subprocess.Popen[bytes]
    begun: float = field(default_factory=time.monotonic)
    seconds: float = 0

    @staticmethod
    def start(stage: Stage) -> "Run":
        command = ["bash", "-euo", "pipefail", "-c", stage.script()]
        if stage.lane == "computing":
            command = ["nice", "-n", "19", "prlimit", f"--cpu={PROCESSOR_SECONDS_MAX}", *command]
        bar = "always" if stage.lane == "first" else "never"
        variables = {
            "CARGO_TERM_PROGRESS_WHEN": bar,
            "CARGO_TERM_PROGRESS_WIDTH": "80",
            "NEXTEST_FAILURE_OUTPUT": "final",
            "PYTHONUNBUFFERED": "1",
        }

        with (LOGS / f"{stage.name}.log").open("wb") as log:
            process = subprocess.Popen(
                command,
                cwd=ROOT,
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
            )
        return Run(stage, process)

    def log(self) -> str:
        return (LOGS / f"{self.stage.name}.log").read_text(errors="replace")

    def has_passed(self) -> bool:
        return self.process.returncode == 0

    def row(self) -> str:
        verdict = "passed" if self.has_passed() else "FAILED"
        return f"{verdict}  {self.stage.subject:36} {clock(self.seconds):>6}  {counts(self.log())}".rstrip()


def run_lanes(stages: list[Stage], begun: float, ended: list[Run]) -> None:
    """Runs the lanes at once, prints their progress, and adds to `ended`. A failure in the lane `first` ends them."""
    pending = list(stages)
    running: dict[str, Run] = {}
    printed = time.monotonic()

    try:
        while pending or running:
            for stage in list(pending):
                if stage.lane not in running:
                    running[stage.lane] = Run.start(stage)
                    pending.remove(stage)
            time.sleep(0.1)

            now = time.monotonic()
            for run in [run for run in running.values() if run.process.poll() is not None]:
                run.seconds = now - run.begun
                ended.append(running.pop(run.stage.lane))
                print(f"[{clock(now - begun):>5}] {run.row()}", flush=True)
                if run.stage.lane == "first" and not run.has_passed():
                    return

            if running and now - printed >= PROGRESS_SECONDS:
                printed = now
                states = (f"{run.stage.subject} {progress(run.log())}".rstrip() for run in running.values())
                print(f"[{clock(now - begun):>5}] {'; '.join(states)}", flush=True)
    finally:
        for run in running.values():
            os.killpg(run.process.pid, signal.SIGTERM)
        for run in running.values():
            run.process.wait()


def changed_counts() -> list[str]:
    settings = (f"{name}={os.environ[name]}" for name in COUNTS if os.environ.get(name))
    return [setting for setting in settings if setting != PLANNED_RUNS]


def summary(stages: list[Stage], runs: list[Run], seconds: float) -> str:
    failed = [run for run in runs if not run.has_passed()]
    lines = []
    for run in failed:
        output = [line for line in run.log().splitlines() if not re.match(r"\s*(PASS|Building|Compiling|$)", line)]
        lines += ["", f"The end of {LOGS / run.stage.name}.log:", *output[-SHOWN_LINES:]]

    lines += ["", "Summary", *(run.row() for run in runs)]
    names = [name for run in failed for name in failed_tests(run.log())]
    lines += [f"failed: {name}" for name in names[:NAMED_FAILURES_MAX]]
    if len(names) > NAMED_FAILURES_MAX:
        lines.append(f"failed: {len(names) - NAMED_FAILURES_MAX} more tests")

    if os.environ.get("NEXTEST_PROFILE") == "unprivileged" and len(runs) == len(stages):
        lines.append("The tests that need root were skipped.")
    if settings := changed_counts():
        lines.append(f"The tests ran with {' '.join(settings)}.")
    if os.environ.get("WEIR_BIN_DIR") != os.environ.get("QUICK_DIR"):
        lines.append(f"The tests started the programs in {os.environ.get('WEIR_BIN_DIR')}.")
    if not failed:
        lines.append(f"All stages passed, in {clock(seconds)}.")
    else:
        not_run = f", and {len(stages) - len(runs)} did not run" if len(runs) < len(stages) else ""
        lines.append(f"{len(failed)} of {len(stages)} stages failed{not_run}. Their logs are in {LOGS}.")
    return "\n".join(lines)


def run_all(stages: list[Stage]) -> list[Run]:
    LOGS.mkdir(parents=True, exist_ok=True)
    begun = time.monotonic()
    runs: list[Run] = []

    try:
        run_lanes([stage for stage in stages if stage.lane == "first"], begun, runs)
        if all(run.has_passed() for run in runs):
            run_lanes([stage for stage in stages if stage.lane != "first"], begun, runs)
    except KeyboardInterrupt:
        # After CI's time limit, this shows where the time went.
        print("\n".join(["", "Stages that have ended", *(run.row() for run in runs)]), flush=True)
        raise

    print(summary(stages, runs, time.monotonic() - begun), flush=True)
    return runs


def test() -> list[Run]:
    stages = load()
    measured = read_record(DURATIONS)
    print(announce(stages, measured), flush=True)

    runs = run_all(stages)

    if not changed_counts():
        measured |= {run.stage.name: run.seconds for run in runs if run.has_passed()}
        DURATIONS.parent.mkdir(parents=True, exist_ok=True)
        DURATIONS.write_text(json.dumps(measured))
    return runs


def check(base: str) -> list[Run]:
    files = changed_files(base)
    all_stages = load()
    stages = narrow(all_stages, files, reach_of(load_crates(), files))
    names = {stage.name for stage in stages}
    left_out = [stage.subject for stage in all_stages if stage.name not in names]
    print(f"Files that differ from {base}: {len(files)}. Not affected: {'; '.join(left_out) or 'no stage'}.", flush=True)

    lint = Stage("lint", "linters", "computing", 0, command=f"make --no-print-directory lint SINCE='{base}'")
    return run_all([lint, *stages])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("test")
    verbs.add_parser("check").add_argument("base")
    arguments = parser.parse_args()

    check_counts(os.environ)
    if names := weakening(os.environ):
        sys.exit(f"`make {arguments.verb}` would not run its tests as planned; unset {' and '.join(names)}")

    interrupt_at_signals()
    try:
        runs = test() if arguments.verb == "test" else check(arguments.base)
    except KeyboardInterrupt:
        sys.exit("interrupted")
    except subprocess.CalledProcessError as error:
        sys.exit(f"failed: {' '.join(error.cmd)}")
    sys.exit(0 if all(run.has_passed() for run in runs) else 1)


if __name__ == "__main__":
    main()
