#!/usr/bin/env python3
"""Selects and runs the suites of suites.toml, and keeps their results in the user's cache."""

import argparse
import json
import os
import subprocess
import sys
import time
import tomllib
from dataclasses import asdict, dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RESULTS = Path(os.environ.get("WEIR_CACHE", Path.home() / ".cache/weir")) / "suites"
PAGE = ROOT / "docs/internals/testing.md"
BEGIN = "<!-- `make generate` writes: suites -->"
END = "<!-- end of generated text -->"

# The profile and the selection of crates are those of `make test`, so nothing is compiled twice.
PRELUDE = """
cargo_test() { cargo test --locked --workspace "$@"; }
nextest() { cargo nextest run --locked --workspace "$@"; }
ignored_system_tests() { cargo_test --test system -- --ignored --nocapture --test-threads 1 "$@"; }
"""
# A run with one of these variables is not the whole suite as planned, so its result is not kept.
VARIATIONS = (
    *("ONLY", "FILES", "SUITE", "ADAPTERS", "SCENARIOS", "AGAINST"),
    *("SEED", "MINUTES", "ROUNDS", "RUNS", "KILLS", "SHARDS"),
)


@dataclass
class Result:
    ended: float
    minutes: float
    passed: bool
    commit: str

    def __str__(self) -> str:
        day = time.strftime("%Y-%m-%d", time.localtime(self.ended))
        verdict = "passed" if self.passed else "FAILED"
        return f"{verdict} on {day} at {self.commit}, in {self.minutes:.1f} min"


@dataclass
class Suite:
    name: str
    subject: str
    needs: list[str]
    minutes: float
    paths: list[str]
    command: str
    packages: list[str] = field(default_factory=list)
    last: Result | None = None

    def protects(self, file: str) -> bool:
        return any(Path(file).is_relative_to(path) for path in self.paths)

    def expected_minutes(self) -> float:
        return self.last.minutes if self.last and self.last.passed else self.minutes


def load() -> list[Suite]:
    table = tomllib.loads((ROOT / "tests/suites.toml").read_text())
    suites = [Suite(name, **fields) for name, fields in table.items()]
    for suite in suites:
        file = RESULTS / f"{suite.name}.json"
        if file.exists():
            suite.last = Result(**json.loads(file.read_text()))
    return suites


def longest_waiting(suites: list[Suite], minutes: float) -> list[Suite]:
    """The first suite is taken even if it does not fit, or a long one would never run."""
    selected: list[Suite] = []
    for suite in sorted(suites, key=lambda suite: suite.last.ended if suite.last else 0):
        if not selected or suite.expected_minutes() <= minutes:
            selected.append(suite)
            minutes -= suite.expected_minutes()
    return selected


def git(*arguments: str) -> list[str]:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).splitlines()


def affected(suites: list[Suite], base: str) -> list[Suite]:
    changed = git("diff", "--name-only", "--no-renames", "--merge-base", base)
    changed += git("ls-files", "--others", "--exclude-standard")
    return [suite for suite in suites if any(map(suite.protects, changed))]


def run(suite: Suite) -> Result:
    print(f"suite {suite.name}: {suite.subject}", flush=True)
    commit = git("rev-parse", "--short", "HEAD")[0]
    packages = "MORE_PACKAGES=" + " ".join(suite.packages)
    prepare = ["make", "--no-print-directory", "deps", *suite.needs, packages]
    is_prepared = subprocess.call(prepare, cwd=ROOT) == 0

    begun = time.monotonic()
    command = ["bash", "-euo", "pipefail", "-c", PRELUDE + suite.command]
    passed = is_prepared and subprocess.call(command, cwd=ROOT) == 0
    result = Result(time.time(), (time.monotonic() - begun) / 60, passed, commit)

    if not any(map(os.environ.get, VARIATIONS)):
        RESULTS.mkdir(parents=True, exist_ok=True)
        (RESULTS / f"{suite.name}.json").write_text(json.dumps(asdict(result)))
    return result


def run_all(suites: list[Suite]) -> None:
    print("selected suites:", ", ".join(suite.name for suite in suites) or "none", flush=True)
    results = {suite.name: run(suite) for suite in suites}

    for name, result in results.items():
        print(f"suite {name}: {result}")
    if not all(result.passed for result in results.values()):
        sys.exit(1)


def check(suites: list[Suite]) -> None:
    """Checks the manual's list, or writes it if WEIR_BLESS is set. Then checks the paths."""
    written = PAGE.read_text()
    before, rest = written.split(BEGIN)
    rows = "".join(f"| `make {suite.name}` | {suite.subject} |\n" for suite in suites)
    current = f"{before}{BEGIN}\n\n| command | subject |\n|---|---|\n{rows}\n{rest[rest.index(END) :]}"
    if os.environ.get("WEIR_BLESS"):
        PAGE.write_text(current)
    elif written != current:
        sys.exit(f"{PAGE.name} is stale: run `make generate`")

    missing = {path for suite in suites for path in suite.paths if not (ROOT / path).exists()}
    if missing:
        sys.exit(f"suites.toml names paths that do not exist: {', '.join(sorted(missing))}")


def main() -> None:
    suites = load()
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("list")
    verbs.add_parser("check")
    verbs.add_parser("run").add_argument("name", choices=[suite.name for suite in suites])
    verbs.add_parser("affected").add_argument("base")
    verbs.add_parser("long").add_argument("minutes", type=float)
    arguments = parser.parse_args()

    match arguments.verb:
        case "list":
            for suite in suites:
                print(f"{suite.name:18} {suite.subject}\n{'':18} {suite.last or 'not run here'}")
        case "check":
            check(suites)
        case "run":
            run_all([suite for suite in suites if suite.name == arguments.name])
        case "affected":
            run_all(affected(suites, arguments.base))
        case "long":
            os.environ.pop("MINUTES", None)  # a suite would take it for its own duration
            run_all(longest_waiting(suites, arguments.minutes))


if __name__ == "__main__":
    main()
