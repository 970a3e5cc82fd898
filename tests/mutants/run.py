#!/usr/bin/env python3
"""Breaks one guarantee after another in a copy of the tree, and checks that a test fails each time.

ONLY=REGEX selects mutations by their labels, and FILES=REGEX by the files that they change or are described in.
"""

import argparse
import fcntl
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from mutations import SUITES, TARGETS, Mutation, load
from schemata import VARIABLE, enclosing_body, with_switches

ROOT = Path(__file__).resolve().parents[2]
# The exit status of nextest if a test has failed.
TEST_FAILED = 100


class Workspace:
    """A copy of the tree with all mutations. Its unchanged files keep their times, so builds are incremental."""

    def __init__(self, target: Path) -> None:
        self.target = target
        self.tree = target / "tree"
        self.log = target / "log"
        self.binaries = target / "binaries.json"
        self.packages = target / "packages.json"
        self.env = os.environ | {
            "CARGO_TARGET_DIR": str(target),
            "NEXTEST_PROFILE": "default",
            "RUNS": os.environ.get("RUNS") or "300",
            "RUST_BACKTRACE": "0",
            "WEIR_BIN_DIR": str(target / "debug"),
        }
        # For each suite, the tests that have detected a mutation.
        self.killers: dict[str, set[str]] = defaultdict(set)

    def reuse_libraries(self, ordinary_target: Path) -> None:
        # The profile is that of the ordinary tests, so their libraries need not be compiled again.
        if (ordinary_target / "debug/deps").is_dir():
            libraries = [f"--include=/deps/*.{ending}" for ending in ("rlib", "rmeta", "so", "d")]
            flags = ["--archive", "--ignore-existing", "--exclude=*weir*", *libraries, "--exclude=/deps/*"]
            folders = [ordinary_target / "debug" / name for name in ("deps", "build", ".fingerprint")]
            subprocess.check_call(["rsync", *flags, *folders, self.target / "debug"])

    def write_tree(self, mutations: list[Mutation]) -> None:
        copy = ["rsync", "--recursive", "--links", "--perms", "--checksum", "--delete"]
        filters = ["--exclude=/.git", "--exclude=/target", "--filter=:- .gitignore"]
        with tempfile.TemporaryDirectory() as draft:
            subprocess.check_call([*copy, *filters, "./", draft], cwd=ROOT)

            for name in {mutation.file for mutation in mutations}:
                file = Path(draft, name)
                file.write_text(with_switches(file.read_text(), [each for each in mutations if each.file == name]))

            # The timeouts of nextest would count a slow machine as a failure.
            Path(draft, ".config/nextest.toml").write_text("")
            subprocess.check_call([*copy, "./", self.tree], cwd=draft)

    def build(self) -> None:
        """Compiles the tests and the programs that they start, and saves what nextest needs to run them without Cargo."""
        programs = "cargo build --profile test --locked --workspace --bin weir --bin weir-broker --test system"
        subprocess.check_call(programs.split(), cwd=self.tree, env=self.env)

        commands = {
            self.packages: "cargo metadata --locked --all-features --format-version 1",
            self.binaries: f"cargo nextest list --locked --list-type binaries-only --message-format json {TARGETS}",
        }
        for file, command in commands.items():
            file.write_bytes(subprocess.check_output(command.split(), cwd=self.tree, env=self.env))

    def run_tests(self, suite: str, pattern: str, label: str = "") -> int:
        """Runs tests with the mutation `label` until one fails, and returns the exit status of nextest."""
        # An endless loop fails by its CPU time, which does not depend on the load of the machine.
        command = ["prlimit", "--cpu=900", "timeout", "2h", "cargo", "nextest", "run"]
        command += ["--binaries-metadata", str(self.binaries), "--cargo-metadata", str(self.packages)]
        command += ["--color", "never", "--max-fail", "1:immediate", "--no-tests", "pass"]
        command += ["--filterset", f"{SUITES[suite]} & test(/{pattern}/)"]
        env = self.env | {VARIABLE: label}

        with self.log.open("w") as log:
            return subprocess.call(command, cwd=self.tree, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_detected(self, mutation: Mutation, progress: str) -> bool:
        """Tests a mutation, and prints its verdict."""
        begun = time.monotonic()
        for test in mutation.tests():
            suite, _, pattern = test.partition("/")
            if status := self.run_tests(suite, pattern, mutation.label):
                break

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
            report(f"DOES NOT START OR END: {mutation.label} ({details})", *log.splitlines()[-30:])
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
        enclosing_body(mutation, (ROOT / mutation.file).read_text())
    except (OSError, ValueError) as error:
        report(f"DOES NOT APPLY: {mutation.label}: {error}")
        return False
    return True


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="only check that each mutation finds its code")
    parser.add_argument("--files", action="store_true", help="only print the files that FILES can select")
    arguments = parser.parse_args()

    mutations = load()
    if arguments.files:
        print(*sorted({file for mutation in mutations for file in mutation.files}), sep="\n")
        return True
    if list(filter(is_applicable, mutations)) != mutations:
        return False
    if arguments.check:
        return True

    labels = re.compile(os.environ.get("ONLY", ""))
    files = re.compile(os.environ.get("FILES", ""))
    labelled = [mutation for mutation in mutations if labels.search(mutation.label)]
    selected = [mutation for mutation in labelled if any(map(files.search, mutation.files))]
    if not selected:
        sys.exit("ONLY and FILES select no mutation")

    ordinary_target = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")
    workspace = Workspace(ordinary_target / "mutants")
    workspace.target.mkdir(parents=True, exist_ok=True)
    with (workspace.target / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        workspace.reuse_libraries(ordinary_target)
        workspace.write_tree(mutations)
        workspace.build()
        return workspace.detects_all(selected)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
