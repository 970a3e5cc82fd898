"""The client: publish, subscribe, request, read and transact."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Callable, Generator, Iterable, Mapping
from concurrent import futures
from datetime import datetime
from typing import Any

import grpc

from . import _admin, _process, _reader, _requests, _trace, _workers, v1
from ._brokers import Brokers
from ._consumer import Consumer, Consumers, Kept
from ._messages import message_of
from ._outbox import BUFFER_BYTES
from ._pipeline import Pipeline
from ._process import Stop
from ._publisher import Publisher
from ._settings import FilePath, Identity, endpoints, find_name
from ._transactions import ProducerGroup, TransactionalProducer


class Client:
    """A client of one cluster. It connects at its first call, and threads may share it.

    `servers` is a comma-separated list of `host:port`. An argument that is omitted is taken from
    WEIR_SERVER, WEIR_CA_FILE, WEIR_TLS_SERVER_NAME, WEIR_CLIENT_NAME or
    WEIR_ALLOW_PLAINTEXT_CREDENTIALS. If the arguments have no identity, it is taken from
    WEIR_TOKEN_FILE, WEIR_USER with WEIR_PASSWORD_FILE, and WEIR_CERT_FILE with WEIR_KEY_FILE. The
    defaults are `ca.crt` and `token` in /var/run/secrets/weir.dev, and the name of the host. All
    files may change while the client runs.

    Raises ValueError if an address or a file cannot be used.
    """

    def __init__(
        self,
        servers: str | None = None,
        *,
        ca_file: FilePath | None = None,
        token_file: FilePath | None = None,
        user: str | None = None,
        password_file: FilePath | None = None,
        cert_file: FilePath | None = None,
        key_file: FilePath | None = None,
        name: str | None = None,
        server_name: str | None = None,
        allow_plaintext_credentials: bool = False,
    ) -> None:
        identity = Identity(token_file, user, password_file, cert_file, key_file)
        found = endpoints(servers, ca_file, identity, server_name, allow_plaintext_credentials)
        self._brokers = Brokers(found, find_name(name))
        self._pipelines: set[Pipeline] = set()
        self._consumers = Consumers()
        self._requester = _requests.Requester(self._brokers)

    @property
    def channel(self) -> grpc.Channel:
        """The channel in use, for the stubs of `weir.v1`. It repeats no call."""
        return self._brokers.current

    def publish(
        self,
        topic: str,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
        delay: float | datetime | None = None,
        message_id: str | None = None,
        timeout: float = 60,
    ) -> v1.PublishResponse:
        """Publishes one message, as `publish_all` does. Text is encoded as UTF-8.

        With `delay`, consumers get the message after that many seconds, or at that time.
        """
        message = message_of(value, key, headers, delay)
        return self.publish_all(topic, [message], message_id=message_id, timeout=timeout)

    def publish_all(
        self,
        topic: str,
        messages: Iterable[v1.Message],
        *,
        message_id: str | None = None,
        timeout: float = 60,
    ) -> v1.PublishResponse:
        """Publishes messages in one call, and returns once all are committed.

        The call is repeated for `timeout` seconds with the same `message_id`, by default a random
        one, so the messages are stored once. Raises Error.

        With OpenTelemetry, messages without a trace are stored with that of the current span.
        """
        message_id = message_id or uuid.uuid4().hex
        request = v1.PublishRequest(topic=topic, messages=messages, message_id=message_id)
        _trace.add_current(request.messages)
        return self._brokers.repeat(
            timeout, lambda channel, left: v1.PublisherStub(channel).Publish(request, timeout=left)
        )

    def publisher(self, topic: str, *, buffer_bytes: int = BUFFER_BYTES, timeout: float = 60) -> Publisher:
        """Returns a publisher that batches messages. Each may take `timeout` seconds. It calls no broker."""
        return Publisher(Pipeline(self._brokers, self._pipelines, topic, buffer_bytes, timeout))

    def subscribe(
        self,
        subscription: str,
        handler: Callable[[v1.ReceivedMessage], object],
        *,
        stop: Stop | None = None,
        concurrency: int = 1,
        prefetch: int | None = None,
        lease_max: float = 3600,
    ) -> None:
        """Calls `handler` with each message, in this thread and `concurrency - 1` others.

        Messages start in order, and those with the same key never run together. A message is
        acknowledged when the handler returns, or when the future that it returns succeeds. It is
        redelivered after an exception, and becomes a dead letter if that is Reject. See also `keep`.

        The consumer holds up to `prefetch` messages, by default as many as suit its speed, and
        extends their leases. One that no handler has seen costs no attempt. If a handler takes
        `lease_max` seconds, all messages are returned to the subscription.

        Returns once the event `stop` is set and the running handlers have finished. Without `stop`,
        SIGTERM has that effect, if this is the main thread and the signal has no other handler.

        Transient errors are logged, and the stream is reopened. Others are raised as Error, and
        so is a Fenced of the handler.
        """
        consumer = Consumer(self._brokers, self._consumers, subscription, stop, concurrency, prefetch, lease_max)
        with _process.termination.handled(unless=stop):
            _workers.run(consumer, handler)

    def keep(self, got: v1.ReceivedMessage) -> Kept:
        """Lets a handler return without acknowledging its message. The result settles the message later."""
        return self._consumers.keep(got)

    def request(
        self,
        topic: str,
        value: bytes | str | None,
        *,
        key: bytes | str | None = None,
        headers: Mapping[str, bytes | str] | None = None,
        timeout: float = 30,
    ) -> v1.Message:
        """Publishes a request, and returns its first reply.

        Raises Error. If its code is DEADLINE_EXCEEDED, the request may still be processed.
        """
        with self._requester.pending(topic, message_of(value, key, headers), timeout) as request:
            self._requester.send(request)
            futures.wait([request.reply], request.left())
            return request.result()

    def reply(
        self,
        request: v1.ReceivedMessage,
        value: bytes | str | None,
        *,
        headers: Mapping[str, bytes | str] | None = None,
        timeout: float = 10,
    ) -> None:
        """Answers a request. Raises Error.

        The reply is discarded if its requester has left, or if the brokers report for `timeout`
        seconds that they cannot reach it.
        """
        _requests.reply(self._brokers, request, message_of(value, None, headers), timeout)

    def read(
        self,
        topic: str,
        *,
        partition: int | None = None,
        offset: int | None = None,
        since: datetime | None = None,
        latest: bool = False,
        follow: bool = False,
        stop: Stop | None = None,
        timeout: float = 60,
    ) -> Generator[v1.ReceivedMessage, None, None]:
        """Yields the messages of a topic without a subscription, by default from the oldest on.

        `offset` needs `partition`, unless the topic has only one. With `follow`, it waits for new
        messages until `stop` is set. Raises Error, also if no broker answers for `timeout` seconds.
        """
        request = _reader.request_of(topic, partition, offset, since, latest, follow)
        with contextlib.closing(_reader.batches(self._brokers, request, timeout)) as batches:
            for batch in batches:
                if stop and stop.is_set():
                    return
                yield from batch

    def create_topic(self, name: str, *, timeout: float = 60, **spec: Any) -> bool:
        """Creates a topic with fields of `v1.TopicSpec`. If it exists, changes nothing and returns False.

        By default it has one partition with three replicas, or with one in a smaller cluster.
        """
        return _admin.create_topic(self._brokers, name, spec, timeout)

    def create_subscription(self, name: str, topic: str, *, timeout: float = 60, **spec: Any) -> bool:
        """Creates a subscription with fields of `v1.SubscriptionSpec`, as `create_topic` does."""
        return _admin.create_subscription(self._brokers, name, v1.SubscriptionSpec(topic=topic, **spec), timeout)

    def transactional(self, transactional_id: str, *, timeout: float = 60) -> TransactionalProducer:
        """Starts a producer of transactions, and fences the earlier ones with this id.

        This call and each commit are repeated for `timeout` seconds. Raises Error.
        """
        return TransactionalProducer(self._brokers, self._consumers, transactional_id, timeout)

    def producer_group(self, name: str, *, timeout: float = 60) -> ProducerGroup:
        """Returns a member of a producer group, whose calls are repeated for `timeout` seconds."""
        return ProducerGroup(self._brokers, name, timeout)

    def close(self) -> None:
        """Closes the publishers as `Publisher.close` does, and then ends all calls.

        To let handlers finish, set the `stop` of `subscribe` first, and wait until it returns.
        """
        self._consumers.stop()
        with contextlib.ExitStack() as steps:  # in reverse order, and also after an error
            steps.callback(self._requester.close)
            steps.callback(self._brokers.close)
            steps.callback(self._consumers.await_settlements)
            for pipeline in list(self._pipelines):
                steps.callback(pipeline.close)

    def __enter__(self) -> Client:  # noqa: PYI034, Python 3.9 has no Self
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()
