"""Brokers, and a proxy in front of them."""

import contextlib
import socket
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import weir
from weir import v1
from weir_harness import Program, Weir, port_of


class Proxy:
    """Gives a broker an address that outlasts its restarts, as a Service does, and can lose answers."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.port_of_broker = 0
        self.loses_answers = False
        self._sockets: list[socket.socket] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                try:
                    broker = socket.create_connection(("127.0.0.1", self.port_of_broker))
                except OSError:
                    client.close()
                    continue
                self._sockets += [client, broker]
                for arguments in ((client, broker, False), (broker, client, True)):
                    threading.Thread(target=self._copy, args=arguments, daemon=True).start()

    def _copy(self, source: socket.socket, to: socket.socket, is_answer: bool) -> None:
        with contextlib.suppress(OSError):
            to.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                if not (is_answer and self.loses_answers):
                    to.sendall(data)
        with contextlib.suppress(OSError):
            to.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        sockets, self._sockets = self._sockets, []
        for each in sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
        self.loses_answers = False

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()


class Cluster:
    """`weir serve --secure`. `variables` make a client its application, which calls through the proxy."""

    def __init__(self, folder: Path, flags: Sequence[str]) -> None:
        self._folder = folder
        self._flags = flags
        self.security = folder / "security"
        self.proxy = Proxy()
        self.variables = {
            "WEIR_SERVER": self.proxy.address,
            "WEIR_CA_FILE": str(self.security / "ca.crt"),
            "WEIR_TOKEN_FILE": str(self.security / "token"),
        }

    def start(self) -> None:
        self._serve = Weir(self._folder, "--secure", *self._flags)
        self.brokers = self._serve.addresses["brokers"]
        self.proxy.port_of_broker = port_of(self.brokers[0]["client"])
        address = self.brokers[-1]["client"]
        self._admin = weir.Client(address, ca_file=self.security / "ca.crt", token_file=self.security / "admin.token")
        self._channel = weir.channel(address, self.security / "ca.crt", self.security / "admin.token")

    def kill(self) -> None:
        self.proxy.port_of_broker = 0  # another test may get the port
        self._serve.kill()

    def restart_with_another_ca(self) -> None:
        self.kill()
        for name in ("ca.crt", "ca.key"):
            (self.security / name).unlink()
        self.start()

    def topic(self, name: str) -> None:
        spec = v1.TopicSpec(partitions=1, replicas=len(self.brokers))
        v1.AdminStub(self._channel).ApplyTopic(v1.ApplyTopicRequest(name=name, spec=spec))

    def delete_topic(self, name: str) -> None:
        v1.AdminStub(self._channel).DeleteTopic(v1.DeleteRequest(name=name))

    def subscription(self, name: str, topic: str = "orders", **fields: Any) -> None:
        spec = v1.SubscriptionSpec(topic=topic, from_earliest=True, **fields)
        v1.AdminStub(self._channel).ApplySubscription(v1.ApplySubscriptionRequest(name=name, spec=spec))

    def allow(self, policy: str, rule: v1.AccessRule) -> None:
        v1.SecurityStub(self._channel).ApplyPolicy(v1.ApplyPolicyRequest(name=policy, rules=[rule]))

    def publish(self, *values: str) -> None:
        self._admin.publish_all("orders", [v1.Message(value=value.encode()) for value in values])

    def stored(self, topic: str = "orders") -> int:
        return v1.LogStub(self._channel).ListOffsets(v1.ListOffsetsRequest(topic=topic, partition=0)).high_watermark

    def position(self, subscription: str = "mailer") -> int:
        request = v1.GetPositionRequest(subscription=subscription, partition=0)
        return v1.SubscriberStub(self._channel).GetPosition(request).offset

    def pull(self, subscription: str, wait_ms: int = 30_000) -> list[v1.ReceivedMessage]:
        request = v1.PullMessagesRequest(subscription=subscription, wait_ms=wait_ms)
        return list(v1.SubscriberStub(self._channel).Pull(request).messages)


# The types of the fixtures.
Serve = Callable[..., Cluster]
Drive = Run = Callable[..., Program]
