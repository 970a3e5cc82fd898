"""The client: publish, subscribe and transact."""

from __future__ import annotations

import threading
import uuid
from collections.abc import Callable, Iterable, Mapping

import grpc

from . import _trace, v1
from ._brokers import Brokers
from ._consumer import Consumer
from ._messages import message_of
from ._settings import FilePath, endpoints
from ._transactions import ProducerGroup, TransactionalProducer


class Client:
    """A client of one cluster. It connects at its first call, and threads may share it.

    `servers` is a comma-separated list of `host:port`. An argument that is omitted is taken from
    WEIR_SERVER, WEIR_CA_FILE, WEIR_TOKEN_FILE, WEIR_TLS_SERVER_NAME or
    WEIR_ALLOW_PLAINTEXT_CREDENTIALS, and then from `ca.crt` and `token` in
    /var/run/secrets/weir.dev. Both files may change while the client runs.

    Raises ValueError if an address or a file cannot be used.
    """

    def __init__(
        self,
        servers: str | None = None,
        *,
        ca_file: FilePath | None = None,
        token_file: FilePath | None = None,
        server_name: str | None = None,
        allow_plaintext_credentials: bool = False,
    ) -> None:
        found = endpoints(servers, ca_file, token_file, server_name, allow_plaintext_credentials)
        self._brokers = Brokers(found)
        # The ack ids that handlers have. An event is set once a transaction has acknowledged its id.
        self._handled: dict[str, threading.Event] = {}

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
        message_id: str | None = None,
        timeout: float = 60,
    ) -> v1.PublishResponse:
        """Publishes one message, as `publish_all` does. Text is encoded as UTF-8."""
        message = message_of(value, key, headers)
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

    def subscribe(
        self,
        subscription: str,
        handler: Callable[[v1.ReceivedMessage], object],
        *,
        stop: threading.Event | None = None,
        prefetch: int = 32,
        lease_max: float = 3600,
    ) -> None:
        """Calls `handler` in this thread with one message after the other, until `stop` is set.

        A message is acknowledged when the handler returns. It is redelivered if the handler raises
        an exception, and becomes a dead letter if that is Reject. Its lease is extended while the
        handler runs. After `lease_max` seconds, all messages are returned to the subscription. The
        consumer holds up to `prefetch`; one that the handler has not seen costs no attempt.

        Transient errors are logged, and the stream is reopened. Others are raised as Error, and
        so is a Fenced of the handler.
        """
        stop = stop or threading.Event()
        Consumer(self._brokers, self._handled, subscription, handler, stop, prefetch, lease_max).run()

    def transactional(self, transactional_id: str, *, timeout: float = 60) -> TransactionalProducer:
        """Starts a producer of transactions, and fences the earlier ones with this id.

        This call and each commit are repeated for `timeout` seconds. Raises Error.
        """
        return TransactionalProducer(self._brokers, self._handled, transactional_id, timeout)

    def producer_group(self, name: str, *, timeout: float = 60) -> ProducerGroup:
        """Returns a member of a producer group, whose calls are repeated for `timeout` seconds."""
        return ProducerGroup(self._brokers, name, timeout)

    def close(self) -> None:
        """Ends all calls at once. To let a handler finish, set the `stop` of `subscribe` first."""
        self._brokers.close()

    def __enter__(self) -> Client:  # noqa: PYI034, Python 3.9 has no Self
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()
