#!/usr/bin/env python3
"""Breaks one guarantee after another in a copy of the tree, and checks that a test fails each time.

ONLY=REGEX selects mutations by their labels, and FILES=REGEX by their files.
"""

import argparse
import fcntl
import os
import re
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

from mutations import SUITES, Mutation, load

ROOT = Path(__file__).resolve().parents[2]
# The exit status of nextest if a test has failed.
TEST_FAILED = 100


class Workspace:
    """A copy of the tree. Its path is fixed and its unchanged files keep their times, so builds are incremental."""

    def __init__(self, target: Path) -> None:
        self.target = target
        self.tree = target / "tree"
        self.log = target / "log"
        # For each suite, the tests that have detected a mutation.
        self.killers: dict[str, set[str]] = defaultdict(set)

    def prepare(self, ordinary_target: Path) -> None:
        # The profile is that of the ordinary tests, so their libraries need not be compiled again.
        if (ordinary_target / "debug/deps").is_dir():
            libraries = [f"--include=/deps/*.{ending}" for ending in ("rlib", "rmeta", "so", "d")]
            flags = ["--archive", "--ignore-existing", "--exclude=*weir*", *libraries, "--exclude=/deps/*"]
            folders = [ordinary_target / "debug" / name for name in ("deps", "build", ".fingerprint")]
            subprocess.check_call(["rsync", *flags, *folders, self.target / "debug"])

        flags = ["--recursive", "--links", "--perms", "--checksum", "--delete"]
        filters = ["--exclude=/.git", "--exclude=/target", "--filter=:- .gitignore"]
        subprocess.check_call(["rsync", *flags, *filters, "./", self.tree], cwd=ROOT)

        # nextest needs the crates of all features, and its timeouts would count a slow machine as a failure.
        subprocess.check_call(["cargo", "fetch", "--quiet", "--locked"], cwd=self.tree)
        (self.tree / ".config/nextest.toml").write_text("")

    def run_tests(self, suite: str, pattern: str) -> int:
        """Builds and runs tests until one fails, and returns the exit status of nextest."""
        # An endless loop fails by its CPU time, which does not depend on the load of the machine.
        command = ["prlimit", "--cpu=900", "timeout", "2h", "cargo", "nextest", "run", "--locked", "--offline"]
        command += ["--color", "never", "--max-fail", "1:immediate", "--no-tests", "pass"]
        command += [*SUITES[suite].split(), "--filterset", f"test(/{pattern}/)"]
        env = os.environ | {
            "CARGO_TARGET_DIR": str(self.target),
            "CARGO_INCREMENTAL": "1",
            "NEXTEST_PROFILE": "default",
            "RUNS": os.environ.get("RUNS") or "300",
            "RUST_BACKTRACE": "0",
        }

        with self.log.open("w") as log:
            return subprocess.call(command, cwd=self.tree, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_detected(self, mutation: Mutation, progress: str) -> bool:
        """Tests a mutation, and prints its verdict."""
        begun = time.monotonic()
        file = self.tree / mutation.file
        original = file.read_text()
        file.write_text(mutation.apply(original))
        try:
            for test in mutation.tests():
                suite, _, pattern = test.partition("/")
                if status := self.run_tests(suite, pattern):
                    break
        finally:
            file.write_text(original)

        details = f"{time.monotonic() - begun:.0f} s, {progress}"
        log = self.log.read_text(errors="replace")
        # nextest ends the other running tests with SIGTERM.
        killer = re.search(r"(?m)^ *(?:FAIL|SIG(?!TERM)[A-Z]+) .* (\S+)$", log)
        if status == TEST_FAILED and killer:
            self.killers[suite].add(killer[1])
            report(f"red: {mutation.label} ({suite}/{killer[1]}, {details})")
            return True

        if status == 0:
            report(f"SURVIVED: {mutation.label} ({details})")
        else:
            report(f"DOES NOT BUILD OR END: {mutation.label} ({details})", *log.splitlines()[-30:])
        return False

    def detects_all(self, mutations: list[Mutation]) -> bool:
        passed = True
        for number, mutation in enumerate(mutations, 1):
            passed &= self.is_detected(mutation, f"{number} of {len(mutations)}")

        # A test that also fails without a mutation has proved nothing.
        for suite, names in self.killers.items():
            if self.run_tests(suite, "|".join(f"^{name}$" for name in sorted(names))) != 0:
                report("FAILS WITHOUT A MUTATION:", self.log.read_text(errors="replace"))
                passed = False
        return passed


def report(*lines: str) -> None:
    print(*lines, sep="\n", flush=True)


def is_applicable(mutation: Mutation) -> bool:
    try:
        mutation.apply((ROOT / mutation.file).read_text())
    except (OSError, ValueError) as error:
        report(f"DOES NOT APPLY: {mutation.label}: {error}")
        return False
    return True


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="only check that each mutation finds its code")
    arguments = parser.parse_args()

    labels = re.compile(os.environ.get("ONLY", ""))
    files = re.compile(os.environ.get("FILES", ""))
    selected = [mutation for mutation in load() if labels.search(mutation.label) and files.search(mutation.file)]
    if not selected:
        sys.exit("ONLY and FILES select no mutation")

    applicable = list(filter(is_applicable, selected))
    if arguments.check:
        return applicable == selected

    ordinary_target = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")
    workspace = Workspace(ordinary_target / "mutants")
    workspace.target.mkdir(parents=True, exist_ok=True)
    with (workspace.target / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        workspace.prepare(ordinary_target)
        return workspace.detects_all(applicable) and applicable == selected


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
