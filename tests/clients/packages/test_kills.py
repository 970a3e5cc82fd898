"""All libraries publish to one cluster while its brokers are killed."""

import os
import signal
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from cluster import Cluster, Drive, Serve
from lines import assert_key_order, finish, keyed, places, read, send
from weir_harness import Program, until

KILLS = int(os.environ.get("KILLS", "20"))
BROKERS = 5
KEYS = 30
# A load keeps this many messages without an outcome, so that each kill finds some in flight.
WINDOW = 200
STEP = 20


class Load:
    def __init__(self, publisher: Program) -> None:
        self._publisher = publisher
        self.sent = 0
        self.outcomes: list[str] = []

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(0.005):
            send(self._publisher, keyed(range(self.sent, self.sent + STEP), KEYS))
            self.sent += STEP
            self.outcomes += read(self._publisher, self.sent - len(self.outcomes) - WINDOW)
        self.outcomes += finish(self._publisher)


def wait_for_progress(running: dict[Load, Future[None]]) -> None:
    goals = {load: load.sent + 2 * WINDOW for load in running}

    def has_progressed(load: Load) -> bool:
        assert not running[load].done(), running[load].exception()
        return len(load.outcomes) >= goals[load]

    until(lambda: all(map(has_progressed, running)), "all publishers continue")


def kill(cluster: Cluster, name: str) -> None:
    process = cluster.processes()[name]
    os.kill(process, signal.SIGKILL)
    until(lambda: cluster.processes().get(name, process) != process, f"{name} is restarted")


@pytest.mark.kills
def test_each_completed_future_is_stored_once_and_in_key_order(serve: Serve, drivers: dict[str, Drive]) -> None:
    cluster = serve(f"--brokers={BROKERS}")
    for language in drivers:
        cluster.topic(language, BROKERS)
    loads = {language: Load(drive(cluster.direct_variables(), f"--publisher={language}")) for language, drive in drivers.items()}

    stop = threading.Event()
    with ThreadPoolExecutor(len(loads)) as pool:
        running = {load: pool.submit(load.run, stop) for load in loads.values()}
        try:
            wait_for_progress(running)
            # The libraries move on to the next address, and so meet the next victim.
            for number in range(KILLS):
                kill(cluster, f"weir-{number % BROKERS}")
                wait_for_progress(running)
        finally:
            stop.set()

    for language, load in loads.items():
        running[load].result()
        stored = places(load.outcomes)
        assert len(stored) == load.sent, language
        assert stored.items() ^ cluster.places(language).items() == set(), language
        assert_key_order(stored, KEYS)
        print(f"{language}: {load.sent} messages through {KILLS} kills")
