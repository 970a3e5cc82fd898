"""Fixtures. A test that takes `drive` runs with each language.

The programs in driver/ find their settings in the environment, and exchange lines with the test:

    --publish=TOPIC    publishes each line, and answers `stored OFFSET`
    --trace=TOPIC      publishes a message and one with its own trace in a span, and the first one again
                       outside of it. It prints the ids of the trace and the span.
    --subscribe=NAME   prints `got VALUE ATTEMPT`; its handler then waits for `ack`, `fail` or `reject`.
                       It prints `stopping` after SIGTERM.
    --transact=ID      commits a message for each topic of a line, and answers `committed`, or `aborted`,
                       `unknown` or `fenced` with the reason. With --subscribe, its handler does that
                       for one line, and acknowledges its message in the transaction.
    --group=NAME       answers `done` to `prepare ID`, `commit ID` and `rollback ID`. After `check all` it
                       prints `asked ID TOPIC VALUE` for each check, and takes the id as its decision.

Their last line is `ended` or `error TEXT`.
"""

import os
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster
from weir_harness import Program

for inherited in [name for name in os.environ if name.startswith("WEIR_") and name not in ("WEIR_BIN_DIR", "WEIR_CACHE")]:
    del os.environ[inherited]


@pytest.fixture
def serve(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    """Starts brokers with these flags, and with the topic orders."""
    clusters: list[Cluster] = []

    def start(*flags: str) -> Cluster:
        cluster = Cluster(tmp_path / f"data-{len(clusters)}", flags)
        cluster.start()
        clusters.append(cluster)
        cluster.topic("orders")
        return cluster

    yield start
    for cluster in clusters:
        cluster.kill()
        cluster.proxy.close()
    # Each broker reserves 256 MiB.
    shutil.rmtree(tmp_path, ignore_errors=True)


@pytest.fixture
def run() -> Iterator[Callable[..., Program]]:
    programs: list[Program] = []

    def start(*arguments: Any, **options: Any) -> Program:
        programs.append(Program(*arguments, **options))
        return programs[-1]

    yield start
    for program in programs:
        program.kill()


@pytest.fixture(params=["python", "go"])
def language(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def drive(language: str, run: Callable[..., Program]) -> Callable[..., Program]:
    python = [sys.executable, Path(__file__).parent / "driver/main.py"]
    command = python if language == "python" else [Path(os.environ["GO_PROGRAMS"], "driver")]
    return lambda variables, *flags: run([*command, *flags], variables)
