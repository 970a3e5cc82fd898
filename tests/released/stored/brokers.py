"""Three brokers of the `weir` in PATH, and the ways to call them."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

import grpc
import pubsub_pb2_grpc
from weir.v1 import security_pb2_grpc, transactions_pb2_grpc, weir_pb2_grpc

HERE = Path(__file__).parent
# The folders store the addresses of their brokers. No test listens at this one.
HOST = "127.0.75.1"
PATIENCE_SECONDS = 180


def until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        if time.monotonic() > end:
            raise TimeoutError(what)
        time.sleep(0.2)


class Brokers:
    """A running `weir serve`. At the end of a `with` block, all its processes are killed."""

    def __init__(self, data: Path) -> None:
        self.data = data
        command = ["weir", "serve", "-o", "json", "--brokers", "3", "--no-restart"]
        command += ["--data", str(data), "--settings", str(HERE / "settings.yaml")]
        command += ["--listen", f"{HOST}:0", "--kafka", "0", "--amqp", "0"]
        quiet = {**os.environ, "WEIR_LOG": "error"}
        self.serve = subprocess.Popen(command, stdout=subprocess.PIPE, env=quiet)
        assert self.serve.stdout
        brokers = json.loads(self.serve.stdout.readline())["brokers"]
        self.pids = [broker["pid"] for broker in brokers]
        self.servers = ",".join(broker["client"] for broker in brokers)
        self.kafka = brokers[0]["kafka"]
        self.amqp = brokers[0]["amqp"]
        channel = grpc.insecure_channel(brokers[0]["client"], [("grpc.enable_http_proxy", 0)])
        self.admin = weir_pb2_grpc.AdminStub(channel)
        self.publisher = weir_pb2_grpc.PublisherStub(channel)
        self.subscriber = weir_pb2_grpc.SubscriberStub(channel)
        self.exchanges = weir_pb2_grpc.ExchangesStub(channel)
        self.security = security_pb2_grpc.SecurityStub(channel)
        self.transactions = transactions_pb2_grpc.TransactionsStub(channel)
        self.pubsub_topics = pubsub_pb2_grpc.PublisherStub(channel)
        self.pubsub_subscriptions = pubsub_pb2_grpc.SubscriberStub(channel)

    def __enter__(self) -> Self:
        try:
            self.settle()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        if self.serve.poll() is None:
            for pid in self.pids:
                os.kill(pid, signal.SIGKILL)
            self.stop()

    def stop(self) -> None:
        self.serve.terminate()
        self.serve.wait()

    def run(self, line: str) -> list[Any]:
        """Runs a line of bash, and returns the JSON values that it prints, one in each line."""
        variables = {"WEIR_SERVER": self.servers, "KAFKA": self.kafka, "PATH": os.environ["PATH"]}
        command = ["bash", "-e", "-o", "pipefail", "-c", line]
        output = subprocess.check_output(
            command, env=variables, cwd=self.data, timeout=PATIENCE_SECONDS
        )
        return [json.loads(value) for value in output.splitlines()]

    def settle(self) -> None:
        """Waits until every partition has a leader and all its replicas."""
        faults = "weir cluster status -o json | jq '.leaderless + .underReplicated + .moving'"
        until("the cluster is healthy", lambda: self.run(faults) == [0])
