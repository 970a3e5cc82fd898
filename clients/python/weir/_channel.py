"""A channel that follows the files of its CA and its identity."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import grpc

from . import _process, v1
from ._errors import of_call
from ._fork import ForkAware, ProcessLock, watch_forks
from ._scram import Login
from ._settings import Endpoint, PasswordFile, find_zone

T = TypeVar("T")

# The largest batch that a topic can accept, and its envelope.
MESSAGE_BYTES_MAX = 34 << 20
# Seconds for a login before a call without a timeout.
_LOGIN_WITHIN = 5.0

_OPTIONS = [
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # Otherwise a new channel inherits the connection of the one that it replaces.
    ("grpc.use_local_subchannel_pool", 1),
    # A broker whose machine has failed is left after 20 s.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
]


class ReloadingChannel(grpc.Channel, ForkAware):
    """gRPC fixes the certificates of a channel, so this one replaces its inner channel when they change.

    Open calls keep the previous channel, which gRPC closes once nothing refers to it.
    """

    def __init__(self, endpoint: Endpoint, client_name: str, options: Sequence[tuple[str, Any]] = ()) -> None:
        self.has_scram_token = False
        self._client_name = client_name
        self._zone = find_zone()
        self._endpoint = endpoint
        self._options = [*_OPTIONS, *options]
        if endpoint.server_name:
            self._options.append(("grpc.ssl_target_name_override", endpoint.server_name))
        self._lock = ProcessLock()
        self._is_closed = False
        self._callbacks: list[Any] = []
        self._certificates = self._read_certificates()
        self._opened: weakref.WeakSet[grpc.Channel] = weakref.WeakSet()
        self._logins: weakref.WeakKeyDictionary[grpc.Channel, Login] = weakref.WeakKeyDictionary()
        self._inner = self._open()
        self._inherited: list[grpc.Channel] = []
        watch_forks(self)

    def after_fork_in_child(self) -> None:
        """The parent's connection is neither used nor closed."""
        self._inherited.extend(self._opened)
        self._opened.clear()

    def _read_certificates(self) -> list[bytes | None]:
        return [file.read().encode() if file else None for file in (self._endpoint.ca, self._endpoint.certificate)]

    def _open(self) -> grpc.Channel:
        _process.cooperate_with_gevent()
        if self._endpoint.uses_tls:
            ca, identity = self._certificates
            credentials = grpc.ssl_channel_credentials(ca, private_key=identity, certificate_chain=identity)
            inner = grpc.secure_channel(self._endpoint.target, credentials, self._options)
        else:
            inner = grpc.insecure_channel(self._endpoint.target, self._options)
        self._opened.add(inner)
        return inner

    def bind(self, inner: grpc.Channel, create: Callable[[grpc.Channel], T]) -> T:
        """Creates a stub or a method. With a closed channel, that would crash grpcio 1.76."""
        with self._lock:
            if self._is_closed:
                raise ValueError("the channel is closed")
            return create(inner)

    def credential(self) -> str | None:
        return self._endpoint.credential.read() if self._endpoint.credential else None

    def metadata(self, inner: grpc.Channel, timeout: float | None) -> list[tuple[str, str]]:
        """The credential is metadata, because gRPC's call credentials are dropped without TLS."""
        metadata = [("weir-client", self._client_name)]
        if self._zone:
            metadata.append(("weir-zone", self._zone))
        file = self._endpoint.credential
        if isinstance(file, PasswordFile):
            authorization = self._login(inner, file).authorization(metadata, timeout or _LOGIN_WITHIN)
            self.has_scram_token = authorization.startswith("Bearer")
            metadata.append(("authorization", authorization))
        elif file:
            metadata.append(("authorization", f"Bearer {file.read()}"))
        return metadata

    def _login(self, inner: grpc.Channel, file: PasswordFile) -> Login:
        password = file.read()
        with self._lock:
            if inner not in self._logins or self._logins[inner].password != password:
                self._logins[inner] = Login(self.bind(inner, v1.SessionStub), file.user, password)
            return self._logins[inner]

    def current(self) -> grpc.Channel:
        with self._lock:
            certificates = self._read_certificates()
            if certificates != self._certificates or self._inner in self._inherited:
                self._certificates = certificates
                self._replace()
            return self._inner

    def reconnect(self) -> None:
        """Gives later calls a new connection, which a Service may lead to another broker."""
        with self._lock:
            self._replace()

    def note_end(self, used: grpc.Channel, call: Any) -> None:
        """Replaces an inner channel that has lost its connection or its login.

        gRPC would reconnect in the background. But while no call waits, it serves its sockets only
        every five seconds, which is too slow for a handshake. A new channel connects within a call.
        """
        code = call.code() if call else None
        is_signed_out = code == grpc.StatusCode.UNAUTHENTICATED and self.has_scram_token
        if not is_signed_out and (code != grpc.StatusCode.UNAVAILABLE or of_call(call).reason):
            return
        with self._lock:
            if self._inner is used:
                self._replace()

    def _replace(self) -> None:
        if self._is_closed:
            return
        previous = self._inner
        self._inner = self._open()
        for callback in self._callbacks:
            previous.unsubscribe(callback)
            self._inner.subscribe(callback)

    def unary_unary(self, *arguments: Any, **named: Any) -> Any:
        return _Method(self, lambda inner: inner.unary_unary(*arguments, **named))

    def unary_stream(self, *arguments: Any, **named: Any) -> Any:
        return _Method(self, lambda inner: inner.unary_stream(*arguments, **named))

    def stream_unary(self, *arguments: Any, **named: Any) -> Any:
        return _Method(self, lambda inner: inner.stream_unary(*arguments, **named))

    def stream_stream(self, *arguments: Any, **named: Any) -> Any:
        return _Method(self, lambda inner: inner.stream_stream(*arguments, **named))

    def subscribe(self, callback: Any, try_to_connect: bool = False) -> None:
        with self._lock:
            self._callbacks.append(callback)
            self._inner.subscribe(callback, try_to_connect)

    def unsubscribe(self, callback: Any) -> None:
        with self._lock:
            if callback in self._callbacks:
                self._callbacks.remove(callback)
            self._inner.unsubscribe(callback)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
        for inner in list(self._opened):
            inner.close()

    def __enter__(self) -> ReloadingChannel:  # noqa: PYI034, Python 3.9 has no Self
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()


class _Method:
    """A method of a stub. Each call uses the inner channel of its time."""

    def __init__(self, channel: ReloadingChannel, bind: Callable[[grpc.Channel], Any]) -> None:
        self._channel = channel
        self._bind = bind

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        return self._call("__call__", *arguments, **named)

    def with_call(self, *arguments: Any, **named: Any) -> Any:
        return self._call("with_call", *arguments, **named)

    def future(self, *arguments: Any, **named: Any) -> Any:
        return self._call("future", *arguments, **named)

    def _call(
        self,
        form: str,
        request: Any = None,
        timeout: float | None = None,
        metadata: Sequence[tuple[str, str | bytes]] | None = None,
        *arguments: Any,
        **named: Any,
    ) -> Any:
        request = named.pop("request_iterator", request)
        inner = self._channel.current()
        try:
            metadata = [*(metadata or ()), *self._channel.metadata(inner, timeout)]
            method = self._channel.bind(inner, self._bind)
            result = getattr(method, form)(request, timeout, metadata, *arguments, **named)
        except grpc.RpcError as error:
            self._channel.note_end(inner, error)
            raise
        if isinstance(result, grpc.RpcContext):  # a future or a stream
            # The reference is weak, because gRPC cancels a stream that its caller has dropped.
            call = weakref.ref(result)
            if not result.add_callback(lambda: self._channel.note_end(inner, call())):
                self._channel.note_end(inner, result)  # it has ended already
        return result
