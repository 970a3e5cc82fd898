"""The files of the probe's observations, and the comparison with them. A key is `SUBJECT.CASE/LABEL`."""

import ast
import re
from pathlib import Path

HERE = Path(__file__).parent
RABBITMQ = HERE / "rabbitmq.txt"
DIFFERENCES = HERE / "differences.txt"
HEADING = "# What the probe observes with RabbitMQ 4.2.5. `WEIR_BLESS=1 AGAINST=rabbitmq ./run.sh` writes this file.\n"
ABSENT = "(not observed)"


def case_name(file: Path, function: str) -> str:
    return f"{file.stem.removeprefix('test_probe_')}.{function.removeprefix('test_')}"


def case_of(key: str) -> str:
    return key.partition("/")[0]


def cases() -> list[str]:
    """Returns the names of all cases, in the order of their files."""
    return [
        case_name(file, node.name)
        for file in sorted(HERE.glob("test_probe_*.py"))
        for node in ast.parse(file.read_text()).body
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")
    ]


def read(file: Path) -> dict[str, str]:
    lines = [line for line in file.read_text().splitlines() if line and not line.startswith("#")]
    return dict(line.split(": ", 1) for line in lines)


def record(observed: dict[str, str]) -> None:
    """Replaces RabbitMQ's observations of the cases that have run, and drops those of removed cases."""
    replaced = set(map(case_of, observed))
    merged = {key: text for key, text in read(RABBITMQ).items() if case_of(key) not in replaced} | observed
    blocks = ["".join(f"{key}: {text}\n" for key, text in merged.items() if case_of(key) == case) for case in cases()]
    RABBITMQ.write_text("\n".join([HEADING, *filter(None, blocks)]))


def matches(pattern: str, text: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, pattern.split("…"))), text) is not None


def complaints(case: str, observed: dict[str, str], differences: dict[str, str]) -> list[str]:
    """Describes each observation of a case that is neither RabbitMQ's nor a listed difference, and each stale one."""
    expected = {key: text for key, text in read(RABBITMQ).items() if case_of(key) == case}
    found = []
    for key in expected | observed:
        text, oracle, listed = observed.get(key, ABSENT), expected.get(key, ABSENT), differences.get(key)
        if text == oracle:
            if listed is not None:
                found.append(f"{key} does not differ; remove it from {DIFFERENCES.name}")
        elif listed is None:
            found.append(f"{key}: {text}\n    RabbitMQ: {oracle}")
        elif not matches(listed, text):
            found.append(f"{key}: {text}\n    RabbitMQ: {oracle}\n    listed:   {listed}")
    return found
