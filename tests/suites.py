#!/usr/bin/env python3
"""Selects and runs the suites of suites.toml, and keeps their results in the user's cache."""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import tomllib
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from changes import ROOT, changed_files, git, is_below
from running import COUNTS, check_counts, interrupt_at_signals, read_record, weakening

RESULTS = Path(os.environ.get("WEIR_CACHE", Path.home() / ".cache/weir")) / "suites"
PAGE = ROOT / "docs/internals/testing.md"
BEGIN = "<!-- `make generate` writes: suites -->"
END = "<!-- end of generated text -->"

# The profile and the selection of crates are those of `make test`, so nothing is compiled twice.
PRELUDE = """
cargo_test() { cargo test --locked --workspace "$@"; }
nextest() { cargo nextest run --locked --workspace "$@"; }
ignored_system_tests() { cargo_test --test system -- --ignored --nocapture --test-threads 1 "$@"; }
require_match() { ignored_system_tests --list "$@" | grep ': test$' > /dev/null || { echo "no test matches $*"; false; }; }
"""
TEST_CLUSTER = ("e2e/run.sh", "e2e/src", "e2e/cluster")
# These variables change a suite, besides those that weaken any test.
VARIATIONS = (
    *COUNTS,
    *("FILES", "MISTAKES", "SHARDS", "BROKERS", "WEIR_SHARDS", "PROGRAM", "DRAIN_SECONDS"),
)
# Programs that only single suites need, and that make cannot install.
NOT_INSTALLABLE = ("karapace",)
# These targets of the Makefile depend on the sources. The others install tools.
FROM_SOURCES = ("mutation-patterns", "rocksdb", "programs", "example-programs", "build")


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
    lister: str = ""
    short: str = ""
    short_minutes: float = 0
    variables: dict[str, str] = field(default_factory=dict)  # only in a short part
    last: Result | None = None

    def needs_root(self) -> bool:
        return self.starts_cluster() or "needs root" in self.subject

    def lacks(self, is_root: bool) -> list[str]:
        """Returns its missing needs among root and the programs of NOT_INSTALLABLE."""
        programs = [name for name in self.needs if name in NOT_INSTALLABLE and not shutil.which(name)]
        return ["root", *programs] if self.needs_root() and not is_root else programs

    def starts_cluster(self) -> bool:
        return "deps-e2e" in self.needs

    def protects(self, file: str) -> bool:
        return is_below(file, self.paths)

    def fit(self, changed: list[str]) -> tuple[int, int]:
        """Returns the depth of the narrowest path that has a changed file, and the number of such files."""
        paths = [path for path in self.paths if any(is_below(file, [path]) for file in changed)]
        return max(len(Path(path).parts) for path in paths), sum(map(self.protects, changed))

    def short_part(self, changed: list[str]) -> "Suite":
        """Returns the suite itself if it has no short part."""
        if not self.short:
            return self

        files = "|".join(re.escape(file) for file in changed if self.protects(file))
        settings = (setting.split("=") for setting in self.short.split())
        variables = {name: value.format(changed=files) for name, value in settings}
        return replace(self, minutes=self.short_minutes, variables=variables, last=None)

    def title(self) -> str:
        return f"{self.name} (short)" if self.variables else self.name

    def expected_minutes(self) -> float:
        return self.last.minutes if self.last and self.last.passed else self.minutes


def load() -> list[Suite]:
    table = tomllib.loads((ROOT / "tests/suites.toml").read_text())
    suites = [Suite(name, **fields) for name, fields in table.items()]
    for suite in suites:
        if record := read_record(RESULTS / f"{suite.name}.json"):
            suite.last = Result(**record)
    return suites


def with_all_paths(suites: list[Suite]) -> list[Suite]:
    """Adds the files of each suite's ignored tests, those that its lister prints, and those of its cluster."""
    attributes = git("grep", "--untracked", "-E", r"^\s*#\[ignore", "--", "*.rs")

    extended = []
    for suite in suites:
        tests = {line.partition(":")[0] for line in attributes if suite.name in re.findall(r"make ([\w-]+)", line)}
        listed = subprocess.check_output(suite.lister.split(), cwd=ROOT, text=True) if suite.lister else ""
        cluster = TEST_CLUSTER if suite.starts_cluster() else ()
        extended.append(replace(suite, paths=[*suite.paths, *sorted(tests), *listed.splitlines(), *cluster]))
    return extended


def affected_by(suites: list[Suite], changed: list[str]) -> list[Suite]:
    return [suite for suite in suites if any(map(suite.protects, changed))]


def runnable(suites: list[Suite], is_root: bool) -> list[Suite]:
    """Returns the suites that this user can run, and names the others."""
    for need in "root", *NOT_INSTALLABLE:
        if barred := [suite.name for suite in suites if need in suite.lacks(is_root)]:
            print(f"left out, because they need {need}: {', '.join(barred)}", flush=True)
    return [suite for suite in suites if not suite.lacks(is_root)]


def longest_waiting(suites: list[Suite], minutes: float) -> list[Suite]:
    """The first suite is taken even if it does not fit, or a long one would never run."""
    selected: list[Suite] = []
    for suite in sorted(suites, key=lambda suite: suite.last.ended if suite.last else 0):
        if not selected or suite.expected_minutes() <= minutes:
            selected.append(suite)
            minutes -= suite.expected_minutes()
    return selected


def best_fitting(suites: list[Suite], changed: list[str], minutes: float) -> tuple[list[Suite], list[Suite]]:
    """Of the suites that protect a change, returns what fits the time, and those that do not run whole.

    Short parts are taken first, so that one long suite does not displace all others.
    """
    protecting = sorted(suites, key=lambda suite: suite.expected_minutes())
    protecting.sort(key=lambda suite: suite.fit(changed), reverse=True)
    short_parts = [suite.short_part(changed) for suite in protecting if suite.short]

    selected: dict[str, Suite] = {}
    for suite in [*short_parts, *protecting]:
        others = sum(other.expected_minutes() for other in selected.values() if other.name != suite.name)
        if others + suite.expected_minutes() <= minutes:
            selected[suite.name] = suite

    return list(selected.values()), [suite for suite in protecting if selected.get(suite.name) is not suite]


def passes(command: list[str], variables: dict[str, str]) -> bool:
    """Runs a command. An interruption ends all its processes."""
    process = subprocess.Popen(command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, process_group=0)
    try:
        return process.wait() == 0
    except KeyboardInterrupt:
        os.killpg(process.pid, signal.SIGTERM)
        process.wait()
        sys.exit("interrupted")


def make(targets: list[str], packages: list[str]) -> bool:
    command = ["make", "--no-print-directory", "deps", *targets, "MORE_PACKAGES=" + " ".join(packages)]
    return passes(command, dict(os.environ))


def install_tools(suite: Suite) -> bool:
    return make([target for target in suite.needs if target not in FROM_SOURCES], suite.packages)


def is_whole(suite: Suite, variables: dict[str, str], is_root: bool) -> bool:
    """Tells whether a run is the suite as planned. The result of any other is not kept."""
    has_other_release = "RELEASED=" in variables.get("MAKEFLAGS", "")  # the Makefile always exports one
    is_varied = bool(weakening(variables)) or any(map(variables.get, VARIATIONS))
    return not has_other_release and not is_varied and not suite.lacks(is_root)


def run(suite: Suite) -> Result:
    print(f"suite {suite.title()}: {suite.subject}", flush=True)
    commit = git("describe", "--always", "--exclude=*", "--dirty= with changes")[0]
    is_prepared = make([target for target in suite.needs if target in FROM_SOURCES], [])

    variables = os.environ | suite.variables
    if suite.starts_cluster():
        variables.pop("KUBECONFIG", None)
    has_other_programs = variables.get("WEIR_BIN_DIR") != variables.get("QUICK_DIR")
    if has_other_programs:
        print(f"WEIR_BIN_DIR is set: the suite starts the programs in {variables['WEIR_BIN_DIR']}", flush=True)
    elif "build" in suite.needs:
        variables["WEIR_BIN_DIR"] = os.environ["SHIPPED_DIR"]

    begun = time.monotonic()
    command = ["bash", "-euo", "pipefail", "-c", PRELUDE + suite.command]
    passed = is_prepared and passes(command, variables)
    result = Result(time.time(), (time.monotonic() - begun) / 60, passed, commit)

    if is_prepared and not has_other_programs and is_whole(suite, variables, os.geteuid() == 0):
        RESULTS.mkdir(parents=True, exist_ok=True)
        (RESULTS / f"{suite.name}.json").write_text(json.dumps(asdict(result)))
    return result


def run_all(suites: list[Suite], left_out: list[Suite] | None = None) -> None:
    print("selected suites:", ", ".join(suite.title() for suite in suites) or "none", flush=True)
    omissions = ", ".join(f"{suite.name} ({suite.expected_minutes():.0f} min)" for suite in left_out or [])
    notice = f"left out, wholly or in part, for lack of time: {omissions}\n" if omissions else ""
    print(notice, end="", flush=True)

    lacking = [suite for suite in suites if not install_tools(suite)]  # before anything compiles
    results = {suite.title(): run(suite) for suite in suites if suite not in lacking}

    for suite in lacking:
        print(f"suite {suite.title()}: not run, because a tool is missing")
    for name, result in results.items():
        print(f"suite {name}: {result}")
    print(notice if results else "", end="")
    if lacking or not all(result.passed for result in results.values()):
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


def forget_minutes() -> None:
    """A suite would take the budget of all for its own duration."""
    os.environ.pop("MINUTES", None)
    os.environ["MAKEFLAGS"] = re.sub(r"\bMINUTES=\S*", "", os.environ.get("MAKEFLAGS", ""))


def main() -> None:
    suites = load()
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("list")
    verbs.add_parser("check")
    verbs.add_parser("run").add_argument("name", choices=[suite.name for suite in suites])
    affected = verbs.add_parser("affected")
    affected.add_argument("base")
    affected.add_argument("minutes", type=float)
    verbs.add_parser("long").add_argument("minutes", type=float)
    arguments = parser.parse_args()

    check_counts(os.environ)
    interrupt_at_signals()
    is_root = os.geteuid() == 0
    match arguments.verb:
        case "list":
            for suite in suites:
                print(f"{suite.name:18} {suite.subject}\n{'':18} {suite.last or 'not run here'}")
        case "check":
            check(suites)
        case "run":
            run_all([suite for suite in suites if suite.name == arguments.name])
        case "affected":
            forget_minutes()
            changed = changed_files(arguments.base)
            candidates = runnable(affected_by(with_all_paths(suites), changed), is_root)
            run_all(*best_fitting(candidates, changed, arguments.minutes))
        case "long":
            forget_minutes()
            run_all(longest_waiting(runnable(suites, is_root), arguments.minutes))


if __name__ == "__main__":
    main()
