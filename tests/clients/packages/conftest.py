"""Fixtures. A test that takes `drive` runs with each language.

The programs in driver/ find their settings in the environment, and exchange lines with the test:

    --publish=TOPIC    publishes each line, and answers `stored OFFSET`
    --trace=TOPIC      publishes a message and one with its own trace in a span, and the first one again
                       outside of it. It prints the ids of the trace and the span.
    --subscribe=NAME   prints `got VALUE ATTEMPT`; its handler then waits for `ack`, `fail` or `reject`.
                       It prints `stopping` after SIGTERM.
    --transact=ID      commits a message for each topic of a line, and answers `committed`, or `aborted`,
                       `unknown` or `fenced` with the reason. With --subscribe, its handler does that
                       for one line, and acknowledges its message in the transaction. With --catch, it returns
                       normally after a failed commit. In Java, Node and Rust, the line `forget` skips the commit.
    --group=NAME       answers `done` to `prepare ID`, `commit ID` and `rollback ID`. After `check all` it
                       prints `asked ID TOPIC VALUE` for each check, and takes the id as its decision.
    --publisher=TOPIC  [--buffer-bytes=N] [--timeout=SECONDS] publishes each line `KEY VALUE [DELAY_MS]` without
                       waiting. The key `-` is none, and the value `*N` is N bytes. As futures complete, it prints
                       `stored VALUE PARTITION OFFSET` or `failed VALUE REASON`. It answers `flush` with `flushed`,
                       and `echo` with `echo`. At the end of its input it closes the publisher.
    --work=NAME        [--concurrency=N] [--prefetch=N] [--auto] as --subscribe, but each handler waits for
                       `ack VALUE`, `fail VALUE`, `reject VALUE` or `keep VALUE`. A further line settles a kept
                       message. With --auto, handlers return at once.
    --respond=NAME     replies to each request with its value in upper case
    --request=TOPIC    [--timeout=SECONDS] sends each line as a request, and answers `reply VALUE` or `failed REASON`
    --read=TOPIC       [--partition=N] [--offset=N] [--time-ms=N] [--follow] prints `read VALUE PARTITION OFFSET H`,
                       where H is the header `h`, or `-`
    --create=NAME      creates a topic with three partitions and a shared subscription, unless they exist, and
                       answers `created`

Their last line is `ended` or `error TEXT`.
"""

import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster
from spy import Spy
from weir_harness import Program

LANGUAGES = os.environ["LANGUAGES"].split()
PYTHON_DRIVER = [sys.executable, Path(__file__).parent / "driver/main.py"]
DRIVERS = {
    "python": PYTHON_DRIVER,
    "aio": [*PYTHON_DRIVER, "--aio"],
    "go": [Path(os.environ["CLIENT_PROGRAMS"], "driver")],
    "java": [Path(os.environ["CLIENT_PROGRAMS"], "driver-java")],
    "node": [Path(os.environ["CLIENT_PROGRAMS"], "driver-node")],
    "rust": [Path(os.environ["RUST_PROGRAMS"], "driver-rust")],
}

pytest.register_assert_rewrite("lines")
KEPT_VARIABLES = ("WEIR_BIN_DIR", "WEIR_CACHE", "WEIR_SHARDS")
for inherited in [name for name in os.environ if name.startswith("WEIR_") and name not in KEPT_VARIABLES]:
    del os.environ[inherited]


def language_of(test: pytest.Item) -> str | None:
    return test.callspec.params.get("language") if hasattr(test, "callspec") else None


def applies(test: pytest.Item) -> bool:
    if test.path.name.startswith("test_python"):
        return "python" in LANGUAGES or "aio" in LANGUAGES
    return all(language_of(test) not in mark.args for mark in test.iter_markers("without"))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items[:] = filter(applies, items)
    for test in items:
        if language_of(test) not in (None, "python", "go") and not test.get_closest_marker("essential"):
            test.add_marker("long")


@pytest.fixture
def serve(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    """Starts brokers with these flags and settings, and with the topic orders."""
    clusters: list[Cluster] = []

    def start(*flags: str, **settings: Any) -> Cluster:
        cluster = Cluster(tmp_path / f"data-{len(clusters)}", flags, **settings)
        clusters.append(cluster)
        cluster.start()
        cluster.topic("orders")
        return cluster

    yield start
    for cluster in clusters:
        cluster.close()


@pytest.fixture(scope="session")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("shared") / "data", [])) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Cluster:
    """A broker with the empty topic orders, for tests that neither end it nor change its files."""
    shared_cluster.clear()
    shared_cluster.topic("orders")
    return shared_cluster


@pytest.fixture
def spy(cluster: Cluster) -> Iterator[Spy]:
    with contextlib.closing(Spy(cluster)) as spy:
        yield spy


@pytest.fixture
def run() -> Iterator[Callable[..., Program]]:
    programs: list[Program] = []

    def start(*arguments: Any, **options: Any) -> Program:
        programs.append(Program(*arguments, **options))
        return programs[-1]

    yield start
    for program in programs:
        program.kill()


@pytest.fixture(params=LANGUAGES)
def language(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def drivers(run: Callable[..., Program]) -> dict[str, Callable[..., Program]]:
    def starter(language: str) -> Callable[..., Program]:
        return lambda variables, *flags: run([*DRIVERS[language], *flags], variables)

    return {language: starter(language) for language in LANGUAGES}


@pytest.fixture
def drive(language: str, drivers: dict[str, Callable[..., Program]]) -> Callable[..., Program]:
    return drivers[language]
