"""Finds the files that have changed, and the Rust tests that they can affect."""

import json
import re
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# A change to one of these can affect every test.
EVERYTHING = (
    *("Cargo.toml", "Cargo.lock", "rust-toolchain.toml", ".cargo", ".config"),
    *("Makefile", "tests/running.py", "tests/stages.py", "tests/stages.toml"),
)
# The crates of the programs. Cargo does not know which tests start them.
PROGRAMS = {"weir-cli", "weir-broker", "weir-operator"}
# Only its own clients reach a listener of these, so a test of it names its protocol.
PROTOCOLS = {
    "weir-amqp": "amqp|rabbit",
    "weir-amqp10": "amqp|jms",
    "weir-kafka": "kafka|kcat",
    "weir-pubsub": "pubsub",
    "weir-rocketmq": "rocketmq",
    "weir-stomp": "stomp",
    "weir-zmtp": "zmtp|zmq",
}
# The two large test programs, whose modules are selected singly.
MODULAR = {"system": "tests/system", "broker": "broker/server/tests/broker"}
# These search folders, or read files that other files name, so any change can affect them. They take seconds.
SEARCHING_CRATES = {"weir-tidy", "weir-interface-tests"}
SEARCHING_TESTS = (
    *("reference_is_current", "the_generated_code_is_current"),
    *("every_manifest_in_the_documentation_is_valid", "every_ignored_test_names_the_target_that_runs_it"),
)


def git(*arguments: str) -> list[str]:
    return subprocess.check_output(["git", "-c", "core.quotePath=false", *arguments], cwd=ROOT, text=True).splitlines()


def changed_files(base: str) -> list[str]:
    """Returns the files that differ from where this branch left `base`, also those that are not committed."""
    try:
        changed = git("diff", "--name-only", "--no-renames", "--merge-base", base, "--")
    except subprocess.CalledProcessError:
        sys.exit(f"cannot compare with {base}; set BASE to a branch or commit that shares history with this one")

    changed += git("ls-files", "--others", "--exclude-standard")
    if not changed:
        sys.exit(f"no file differs from {base}; name an earlier commit, as in BASE=HEAD~1")
    return changed


def is_below(file: str, paths: Iterable[str]) -> bool:
    return any(Path(file).is_relative_to(path) for path in paths)


@dataclass
class Crate:
    name: str
    folder: str
    imports: set[str]  # in the code that other crates get
    test_imports: set[str]
    sources: dict[str, str]  # the text of each Rust file, by its path


def load_crates() -> list[Crate]:
    command = ["cargo", "metadata", "--locked", "--no-deps", "--format-version=1"]
    packages = json.loads(subprocess.check_output(command, cwd=ROOT))["packages"]

    crates = []
    for package in packages:
        folder = Path(package["manifest_path"]).parent.relative_to(ROOT)
        imports = {entry["name"] for entry in package["dependencies"] if entry["kind"] != "dev"}
        test_imports = {entry["name"] for entry in package["dependencies"] if entry["kind"] == "dev"}
        crates.append(Crate(package["name"], str(folder), imports, test_imports, {}))

    for file in git("ls-files", "--cached", "--others", "--exclude-standard", "*.rs"):
        crate = owner(crates, file)
        if crate and (ROOT / file).exists():
            crate.sources[file] = (ROOT / file).read_text()
    return crates


def owner(crates: list[Crate], file: str) -> Crate | None:
    around = [crate for crate in crates if is_below(file, [crate.folder])]
    return max(around, key=lambda crate: len(crate.folder), default=None)


def with_dependants(crates: list[Crate], names: set[str]) -> set[str]:
    grown = names | {crate.name for crate in crates if crate.imports & names}
    return names if grown == names else with_dependants(crates, grown)


def modules_naming(crates: list[Crate], pattern: str) -> set[tuple[str, str]]:
    """Returns the modules of the large test programs whose path or text matches, each with its program."""
    modules = set()
    for crate in crates:
        for file, text in crate.sources.items():
            for program, folder in MODULAR.items():
                if is_below(file, [folder]) and re.search(pattern, file + text, re.IGNORECASE):
                    modules.add((program, Path(file).relative_to(folder).parts[0].removesuffix(".rs")))
    return modules


@dataclass
class Reach:
    """The tests that a change can affect."""

    crates: set[str] = field(default_factory=set)  # all their tests, except those of MODULAR
    test_programs: set[str] = field(default_factory=set)  # of MODULAR, whole
    modules: set[tuple[str, str]] = field(default_factory=set)  # of MODULAR
    protocols: set[str] = field(default_factory=set)  # crates of PROTOCOLS
    has_new_programs: bool = False  # beyond the listeners of `protocols`

    def filterset(self) -> str:
        """Returns the selection in the language of nextest."""
        modular = " | ".join(f"binary({program})" for program in MODULAR)
        parts = [f"(package({crate}) - ({modular}))" for crate in sorted(self.crates)]
        parts += [f"binary({program})" for program in sorted(self.test_programs)]
        parts += [f"(binary({program}) & test(/^{module}::/))" for program, module in sorted(self.modules)]
        parts += [f"test({name})" for name in SEARCHING_TESTS]
        return " | ".join(parts)


def reach_of_code(crates: list[Crate], changed: set[str], reach: Reach) -> None:
    """Adds what a change in the code of these crates can affect."""
    rebuilt = with_dependants(crates, changed)
    tested = rebuilt | {crate.name for crate in crates if crate.test_imports & rebuilt}
    reach.crates |= tested
    reach.protocols |= rebuilt & PROTOCOLS.keys()
    for name in reach.protocols:
        reach.modules |= modules_naming(crates, PROTOCOLS[name])

    general = with_dependants(crates, changed - PROTOCOLS.keys())
    for program, folder in MODULAR.items():
        crate = owner(crates, folder)
        if crate and general & {crate.name, *crate.test_imports}:
            reach.test_programs.add(program)

    if general & PROGRAMS:
        reach.has_new_programs = True
        reach.test_programs |= MODULAR.keys()
        reach.crates |= {crate.name for crate in crates if "weir-harness" in crate.imports | crate.test_imports}


def reach_of_data(crates: list[Crate], file: str, reach: Reach) -> None:
    """Adds the tests that name a file which is no code, or a folder around it."""
    path = Path(file)
    folders = [folder for folder in path.parents if len(folder.parts) >= 2]
    names = [re.escape(path.name), *(re.escape("/".join(folder.parts[-2:])) + '/?["{]' for folder in folders)]
    if file == "docs/runbook.md":
        names.append(r"\brunbook\(")  # the harness reads it for them
    pattern = "|".join(names)

    reach.modules |= modules_naming(crates, pattern)
    for crate in crates:
        texts = (text for source, text in crate.sources.items() if not is_below(source, MODULAR.values()))
        if any(re.search(pattern, text) for text in texts):
            reach.crates.add(crate.name)


def reach_of(crates: list[Crate], files: list[str]) -> Reach:
    reach = Reach(crates=set(SEARCHING_CRATES))
    code: set[str] = set()

    for file in files:
        crate = owner(crates, file)
        program = next((name for name, folder in MODULAR.items() if is_below(file, [folder])), None)
        if not crate or not file.endswith(".rs"):
            reach_of_data(crates, file, reach)

        if is_below(file, EVERYTHING):
            code |= {crate.name for crate in crates}
        elif program:
            reach_of_test(crates, program, file, reach)
        elif not crate or file.endswith(".md"):
            continue
        elif is_below(file, [f"{crate.folder}/tests"]):
            reach.crates.add(crate.name)
        else:
            code.add(crate.name)

    reach_of_code(crates, code, reach)
    return reach


def reach_of_test(crates: list[Crate], program: str, file: str, reach: Reach) -> None:
    """Adds the module of a large test program that has this file, and all modules that come to import it."""
    module = Path(file).relative_to(MODULAR[program]).parts[0].removesuffix(".rs")
    if module in ("main", "Cargo.toml"):
        reach.test_programs.add(program)
        return

    found: set[str] = set()
    pending = {module}
    while pending:
        found |= pending
        importing = modules_naming(crates, rf"\b({'|'.join(map(re.escape, pending))})::")
        pending = {name for other, name in importing if other == program} - found

    reach.modules |= {(program, name) for name in found}
