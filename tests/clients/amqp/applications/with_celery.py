"""Starts two workers of Celery with its defaults, and uses them. The argument is a folder for their logs."""

import os
import subprocess
import sys
from pathlib import Path

from celery import Celery, chain
from weir_harness import PATIENCE, until

app = Celery("with_celery", broker=os.environ["AMQP_URL"], backend="rpc://")


@app.task(name="add")
def add(a, b):
    return a + b


@app.task(name="invert")
def invert(number):
    return 1 / number


class Worker:
    def __init__(self, name):
        self.name = name
        self.log = Path(sys.argv[1], name)
        # Gossip logs at the level debug. The concurrency would depend on the machine.
        options = [f"--hostname={name}", "--concurrency=1", "--loglevel=debug"]
        with self.log.open("w") as log:
            command = [sys.executable, "-m", "celery", "--app=with_celery", "worker", *options]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def await_log(self, text):
        until(lambda: text in self.log.read_text(), f"`{text}` in the log of {self.name}")


def pinged():
    return sorted(app.control.inspect().ping() or {})


def scheduled_at(name):
    return (app.control.inspect().scheduled() or {}).get(name, [])


def use(workers):
    app.control.purge()  # an earlier run with this server has left its delayed tasks
    workers.append(first := Worker("w1@h"))
    first.await_log("w1@h ready")
    workers.append(second := Worker("w2@h"))
    second.await_log("w2@h ready")
    first.await_log("sync with w2@h")
    second.await_log("mingle: sync with 1 nodes")
    first.await_log("w2@h joined the party")
    until(lambda: pinged() == ["w1@h", "w2@h"], "two answers to a ping")

    results = [add.delay(number, 1) for number in range(20)]
    assert [result.get(PATIENCE) for result in results] == list(range(1, 21))
    assert chain(add.s(1, 1), add.s(2), invert.s())().get(PATIENCE) == 0.25
    assert isinstance(invert.delay(0).get(PATIENCE, propagate=False), ZeroDivisionError)
    assert add.apply_async((2, 3), countdown=1).get(PATIENCE) == 5

    # A worker holds delayed tasks unacknowledged, and raises its prefetch of four for each. RabbitMQ applies that only
    # to later consumers, so four of them stop a worker there.
    delayed = 3 if os.environ["AGAINST"] == "rabbitmq" else 12
    for _ in range(delayed):
        add.apply_async((0, 0), countdown=3600)
    assert add.delay(3, 4).get(PATIENCE) == 7

    second.process.terminate()
    assert second.process.wait(PATIENCE) == 0
    first.await_log("w2@h left")
    until(lambda: pinged() == ["w1@h"], "one answer to a ping")
    until(lambda: len(scheduled_at("w1@h")) == delayed, "all delayed tasks at w1@h")
    for worker in workers:
        assert "Connection to broker lost" not in worker.log.read_text()


def main():
    workers = []
    try:
        use(workers)
    finally:
        for worker in workers:
            worker.process.kill()
            print(f"The log of {worker.name} ends:\n{worker.log.read_text()[-6000:]}")


if __name__ == "__main__":
    main()
