"""Reads the mutations in this folder's TOML files, and applies them to source text."""

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

# The test program of each suite, as a filter of nextest.
SUITES = {
    "core": "binary_id(weir-core)",
    "scenarios": "binary(scenarios)",
    "seeds": "binary(seeds)",
    "compaction": "binary_id(weir-sim)",
    "segments": "binary(segments)",
    "engine": "binary_id(weir-engine)",
    "gateway": "binary(broker)",
    "peer": "binary_id(weir-peer)",
    "queues": "binary_id(weir-queues)",
    "backup": "binary_id(weir-backup)",
    "follow": "binary_id(weir-follow)",
    "store": "binary(store)",
    "operator": "binary_id(weir-operator)",
    "store-lib": "binary_id(weir-store)",
    "findings": "binary(surveys)",
    "scripted": "binary(scripted)",
    "system": "binary(system)",
}
# Builds those programs. With --workspace, the features are those of the ordinary tests.
TEST_PROGRAMS = ("scenarios", "seeds", "segments", "broker", "store", "surveys", "scripted", "system")
TARGETS = "--workspace --lib " + " ".join(f"--test {name}" for name in TEST_PROGRAMS)
# All tests of a folder as SUITE/REGEX, the cheapest first. The first matching folder counts.
FOLDER_TESTS = {
    "broker/archive/": ["segments/.", "scenarios/archive::", "seeds/the_archive"],
    "broker/engine/": ["engine/subscribe::|access::tests|latest::tests"],
    "broker/gateway/": ["gateway/gateway::"],
    "broker/listeners/": ["queues/.", "gateway/amqp::"],
    "broker/peer/": ["peer/peers::"],
    "broker/store/": ["store/."],
    "cli/backup/": ["backup/."],
    "lib/follow/": ["follow/."],
    "operator/": ["operator/."],
    "": ["core/.", "scenarios/.", "compaction/.", "seeds/."],
}


@dataclass(frozen=True)
class Mutation:
    label: str
    test: str  # the SUITE/REGEX that is expected to fail
    file: str
    old: str
    new: str
    source: str = ""  # the file that describes it

    def __post_init__(self) -> None:
        if self.suite not in SUITES:
            raise ValueError(f"{self.label}: unknown suite {self.suite}; use one of {', '.join(SUITES)}")

    @property
    def suite(self) -> str:
        return self.test.partition("/")[0]

    @property
    def files(self) -> tuple[str, str]:
        """The files whose change can affect it."""
        return self.file, self.source

    def tests(self) -> list[str]:
        """Returns the test that is expected to fail, and then all tests of the file."""
        return [self.test, *next(tests for folder, tests in FOLDER_TESTS.items() if self.file.startswith(folder))]

    def find(self, source: str) -> re.Match[str]:
        """Finds the only occurrence of `old`. Whitespace and trailing commas may differ, since rustfmt changes them."""
        tokens = re.findall(r"\w+|\S", self.old)
        pattern = r"\s*".join((r",?\s*" if token in ")]}" else "") + re.escape(token) for token in tokens)

        found = list(re.finditer(pattern, source))
        if len(found) != 1:
            raise ValueError(f"found {len(found)} times in {self.file}: {self.old}")
        return found[0]

    def apply(self, source: str) -> str:
        code = self.find(source)
        return source[: code.start()] + self.new + source[code.end() :]


def load() -> list[Mutation]:
    """Reads all files as one document, so that a label cannot occur twice."""
    texts = {f"tests/mutants/{file.name}": file.read_text() for file in sorted(Path(__file__).parent.glob("*.toml"))}
    sources = {label: source for source, text in texts.items() for label in tomllib.loads(text)}
    table = tomllib.loads("\n".join(texts.values()))
    return [Mutation(label, source=sources[label], **keys) for label, keys in table.items()]
