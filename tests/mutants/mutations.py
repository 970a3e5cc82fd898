"""Reads the mutations in this folder's TOML files, orders them, and applies them to source text."""

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

# Cargo's selection for each suite. With --workspace, the features are those of the ordinary tests.
SUITES = {
    "core": "-p weir-core --lib",
    "scenarios": "-p weir-sim --test scenarios",
    "seeds": "-p weir-sim --test seeds",
    "compaction": "-p weir-sim --lib",
    "engine": "-p weir-engine --lib",
    "gateway": "--workspace --test broker",
    "queues": "-p weir-queues --lib",
    "backup": "-p weir-backup --lib",
    "client": "-p weir-client --lib",
    "store": "--workspace --test store",
}
# All tests of a folder as SUITE/REGEX, the cheapest first. The first matching folder counts.
FOLDER_TESTS = {
    "broker/engine/": ["engine/subscribe::|access::tests|latest::tests"],
    "broker/gateway/": ["gateway/gateway::"],
    "broker/listeners/": ["queues/.", "gateway/amqp::"],
    "broker/store/": ["store/."],
    "cli/backup/": ["backup/."],
    "clients/rust/": ["client/follow::"],
    "": ["core/.", "scenarios/.", "compaction/.", "seeds/."],
}


@dataclass(frozen=True)
class Mutation:
    label: str
    test: str  # the SUITE/REGEX that is expected to fail
    file: str
    old: str
    new: str

    def __post_init__(self) -> None:
        if self.suite not in SUITES:
            raise ValueError(f"{self.label}: unknown suite {self.suite}; use one of {', '.join(SUITES)}")

    @property
    def suite(self) -> str:
        return self.test.partition("/")[0]

    def tests(self) -> list[str]:
        """Returns the test that is expected to fail, and then all tests of the file."""
        return [self.test, *next(tests for folder, tests in FOLDER_TESTS.items() if self.file.startswith(folder))]

    def apply(self, source: str) -> str:
        """Replaces the only occurrence of `old`. Whitespace and trailing commas may differ, since rustfmt changes them."""
        tokens = re.findall(r"\w+|\S", self.old)
        pattern = r"\s*".join((r",?\s*" if token in ")]}" else "") + re.escape(token) for token in tokens)

        mutated, count = re.subn(pattern, lambda _: self.new, source)
        if count != 1:
            raise ValueError(f"found {count} times in {self.file}: {self.old}")
        return mutated


def build_order(mutation: Mutation) -> tuple[bool, str, str, str]:
    """Restoring a file rebuilds its crate and the crates above it, so each crate's mutations run together.

    The libraries come first, because all other crates depend on them. Within a crate, consecutive mutations share
    their test program and their file, which keeps incremental builds small.
    """
    crate = mutation.file.partition("/src/")[0]
    return not crate.startswith("lib/"), crate, mutation.suite, mutation.file


def load() -> list[Mutation]:
    files = sorted(Path(__file__).parent.glob("*.toml"))
    mutations = [Mutation(label, **keys) for file in files for label, keys in tomllib.loads(file.read_text()).items()]
    return sorted(mutations, key=build_order)
