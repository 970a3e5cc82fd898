"""Brokers, and a proxy in front of them."""

import contextlib
import json
import os
import re
import shutil
import socket
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import weir
from weir import v1
from weir_harness import Program, Weir, free_ports, port_of, until


class Proxy:
    """Gives a broker an address that outlasts its restarts, as a Service does, and can lose answers."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.port_of_broker = 0
        self.loses_answers = False
        self._frozen: list[socket.socket] = []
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
                if not (is_answer and self.loses_answers) and to not in self._frozen:
                    to.sendall(data)
        with contextlib.suppress(OSError):
            if to not in self._frozen:
                to.shutdown(socket.SHUT_RDWR)

    def freeze(self) -> None:
        """The present connections stay open, and pass nothing on. New ones work, as if they reached another broker."""
        self._frozen = list(self._sockets)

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

    def __init__(self, folder: Path, flags: Sequence[str], **settings: Any) -> None:
        self._folder = folder
        self._flags = flags
        self._settings = {"authentication": ["serviceAccount", "scram"], **settings}
        self.security = folder / "security"
        self.proxy = Proxy()
        self.variables = {
            "WEIR_SERVER": self.proxy.address,
            "WEIR_CA_FILE": str(self.security / "ca.crt"),
            "WEIR_TOKEN_FILE": str(self.security / "token"),
        }
        self._topics: set[str] = set()
        self._serve: Weir | None = None
        # A single broker advertises the proxy, so that a client that follows leaders uses it, too.
        is_single = not any(flag.startswith(("--brokers", "--settings")) for flag in flags)
        self._proxied_port = free_ports(1)[0] if is_single else 0

    def _write_settings(self, authentication: list[str], **sections: Any) -> Path:
        """Writes the settings of a single broker, with the credentials that it accepts through the proxy."""
        listener = {"name": "proxied", "port": self._proxied_port, "advertise": {"weir-0": self.proxy.address}}
        file = self._folder.with_suffix(".json")
        file.write_text(json.dumps({"listeners": [{**listener, "authentication": authentication}], **sections}))
        return file

    def start(self) -> None:
        settings = [f"--settings={self._write_settings(**self._settings)}"] if self._proxied_port else []
        self._serve = Weir(self._folder, "--secure", *settings, *self._flags)
        self.brokers = self._serve.addresses["brokers"]
        self.proxy.port_of_broker = self._proxied_port or port_of(self.brokers[0]["client"])
        self._channel = weir.channel(self.brokers[-1]["client"], self.security / "ca.crt", self.security / "admin.token")

    def direct_variables(self) -> dict[str, str]:
        """Returns `variables` with the addresses of all brokers."""
        return {**self.variables, "WEIR_SERVER": ",".join(broker["client"] for broker in self.brokers)}

    def processes(self) -> dict[str, int]:
        """Returns the ids of the running processes of several brokers, by their names."""
        assert self._serve
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # it has just ended
                if os.getpgid(int(process.name)) == self._serve.process.pid:
                    names = re.findall(rf"{re.escape(str(self._folder))}/(weir-\d)", (process / "cmdline").read_text())
                    found.update({name: int(process.name) for name in names})
        return found

    def kill(self) -> None:
        self.proxy.port_of_broker = 0  # another test may get the port
        if self._serve:
            self._serve.kill()

    def close(self) -> None:
        self.kill()
        self.proxy.close()
        shutil.rmtree(self._folder, ignore_errors=True)  # each broker reserves 256 MiB

    def clear(self) -> None:
        """Removes what a test has created."""
        self.proxy.cut()
        for subscription in self.metadata().subscriptions:
            if not subscription.name.startswith("weir-system/"):
                self.delete_subscription(subscription.name)
        while self._topics:
            self.delete_topic(next(iter(self._topics)))

    def metadata(self) -> v1.GetMetadataResponse:
        return v1.MetadataStub(self._channel).Get(v1.GetMetadataRequest())

    def restart_with_another_ca(self) -> None:
        self.kill()
        for name in ("ca.crt", "ca.key"):
            (self.security / name).unlink()
        self.start()

    def topic(self, name: str, partitions: int = 1, **fields: Any) -> None:
        self._topics.add(name)
        spec = v1.TopicSpec(partitions=partitions, replicas=min(3, len(self.brokers)), **fields)
        v1.AdminStub(self._channel).ApplyTopic(v1.ApplyTopicRequest(name=name, spec=spec))

    def delete_topic(self, name: str) -> None:
        self._topics.discard(name)
        v1.AdminStub(self._channel).DeleteTopic(v1.DeleteRequest(name=name))

    def delete_subscription(self, name: str) -> None:
        v1.AdminStub(self._channel).DeleteSubscription(v1.DeleteRequest(name=name))

    def dead_letters(self) -> str:
        """Creates the topic and the subscription `dead`, and returns the full name."""
        self.topic("dead")
        self.subscription("dead", "dead")
        return "default/dead"

    def subscription(self, name: str, topic: str = "orders", **fields: Any) -> None:
        spec = v1.SubscriptionSpec(topic=topic, from_earliest=True, **fields)
        v1.AdminStub(self._channel).ApplySubscription(v1.ApplySubscriptionRequest(name=name, spec=spec))

    def allow(self, policy: str, rule: v1.AccessRule) -> None:
        """Applies a policy, and waits until it is in force."""
        security = v1.SecurityStub(self._channel)
        version = security.ApplyPolicy(v1.ApplyPolicyRequest(name=policy, rules=[rule])).version
        until(lambda: security.GetSecurity(v1.GetSecurityRequest()).policy_version >= version)

    def user(self, name: str, verifiers: list[v1.ScramVerifier]) -> None:
        v1.SecurityStub(self._channel).ApplyUser(v1.ApplyUserRequest(name=name, verifiers=verifiers))

    def publish(self, *values: str, partition: int | None = None, **fields: Any) -> None:
        """The part of a value before a colon is also its key."""
        keys = [value.partition(":")[0].encode() if ":" in value else None for value in values]
        messages = [v1.Message(key=key, value=value.encode(), **fields) for key, value in zip(keys, values)]
        v1.PublisherStub(self._channel).Publish(v1.PublishRequest(topic="orders", partition=partition, messages=messages))

    def log(self, topic: str = "orders") -> list[v1.ReceivedMessage]:
        responses = v1.LogStub(self._channel).Read(v1.ReadRequest(topic=topic))
        return [got for response in responses for got in response.messages]

    def places(self, topic: str = "orders") -> dict[str, tuple[int, int]]:
        """Returns the partition and the offset of each value, none of which may be stored twice."""
        log = self.log(topic)
        found = {got.message.value.decode(): (got.partition, got.offset) for got in log}
        assert len(found) == len(log), "a value is stored twice"
        return found

    def acknowledge(self, start: int, end: int) -> None:
        request = v1.AcknowledgeRequest(subscription="mailer", offsets=[v1.OffsetRange(start=start, end=end)])
        v1.SubscriberStub(self._channel).Acknowledge(request)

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
