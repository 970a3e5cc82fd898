"""Runs another project's tests, and compares their results with exceptions.txt. See tests/compat/README.md."""

import subprocess
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from typing import NamedTuple

# The exit status of `run_one` for a test that does not apply.
SKIPPED = 3


class Expectation(NamedTuple):
    verdict: str
    pattern: str
    reason: str


def parse_exceptions(text: str, is_weir: bool) -> list[Expectation]:
    """The listed failures are Weir's. A reference broker must pass every test that is not skipped."""
    expectations = []
    reason: list[str] = []
    for line in text.splitlines():
        match line.split():
            case []:
                reason = []
            case ["#", *words]:
                reason += words
            case ["pass" | "skip" | "fail" as verdict, pattern] if reason:
                if is_weir or verdict != "fail":
                    expectations.append(Expectation(verdict, pattern, " ".join(reason)))
            case _:
                raise ValueError(f"exceptions.txt: expected `pass|skip|fail PATTERN` below its reason: {line}")
    return expectations


def judge(expectations: list[Expectation], name: str, *arguments: str) -> str:
    """Runs a test with the exported Bash function `run_one`, and returns a line that begins with the verdict."""
    matching = (expectation for expectation in expectations if fnmatchcase(name, expectation.pattern))
    expected = next(matching, Expectation("pass", name, ""))
    if expected.verdict == "skip":
        return f"skip {name}: {expected.reason}"

    command = ["bash", "-c", 'run_one "$@"', "-", name, *arguments]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, check=False)
    message = " ".join(result.stdout.decode(errors="replace").splitlines())

    is_listed = expected.verdict == "fail"
    if result.returncode == SKIPPED:
        return f"skip {name}: {message}"
    if result.returncode == 0:
        return f"UNEXPECTED {name}: it passes; remove it from exceptions.txt" if is_listed else f"pass {name}"
    return f"fail {name}: {expected.reason}" if is_listed else f"UNEXPECTED {name}: {message[:300]}"


def run_all(expectations: list[Expectation], tests: Iterable[str], parallel: int) -> bool:
    """Prints the verdicts and the share that passes. Returns False if a result is unexpected or no test applies."""
    with ThreadPoolExecutor(parallel) as pool:
        lines = sorted(pool.map(lambda test: judge(expectations, *test.split()), filter(str.strip, tests)))

    count = Counter(line.split()[0] for line in lines)
    applicable = len(lines) - count["skip"]
    summary = (
        f"{count['pass']} of {applicable} applicable tests pass; {count['fail']} fail for a listed reason, "
        f"{count['UNEXPECTED']} are unexpected; {count['skip']} are skipped"
    )
    print(*lines, summary, sep="\n")
    return applicable > 0 and count["UNEXPECTED"] == 0
