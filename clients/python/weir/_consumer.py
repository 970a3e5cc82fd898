"""Passes the messages of a subscription to a handler, and keeps its leases and its session."""

from __future__ import annotations

import contextlib
import inspect
import math
import socket
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

import grpc

from . import v1
from ._brokers import Brokers, backoff
from ._channel import ReloadingChannel
from ._errors import Error, Fenced, Reject, check_settled
from ._settings import log

# Seconds for which a call about a lease is repeated. A longer failure has ended the lease.
_SETTLE_WITHIN = 10.0
# Seconds between two looks at the lease, the token and the request to stop.
_TICK = 0.1
# A lease must last for several ticks.
_LEASE_MS_MIN = 1_000
# For brokers of version 0.1.0, which do not report the subscription's deadline.
_LEASE_MS_DEFAULT = 30_000


@dataclass
class _Lease:
    """The lease of the message that the handler has. Times are those of `time.monotonic`."""

    extension: v1.ExtendIdsRequest
    extended: float
    end: float


class Consumer:
    def __init__(
        self,
        brokers: Brokers,
        handled: dict[str, threading.Event],
        subscription: str,
        handler: Callable[[v1.ReceivedMessage], object],
        stop: threading.Event,
        prefetch: int,
        lease_max: float,
    ) -> None:
        self._brokers = brokers
        self._handled = handled
        self._subscription = subscription
        self._handler = handler
        self._stop = stop
        self._lease_max = lease_max
        self._request = v1.ReceiveRequest(
            subscription=subscription,
            # With the same name, a new stream replaces one whose end the broker has not noticed.
            consumer=f"{socket.gethostname()}-{uuid.uuid4().hex[:16]}",
            max_outstanding_messages=prefetch,
            confirms_starts=True,
        )
        self._pauses = backoff()
        # Held from the start of a message to its settlement, because the stream's end ends its lease.
        self._handling = threading.Lock()
        self._lease: _Lease | None = None

    def _is_stopping(self) -> bool:
        return self._stop.is_set() or self._brokers.is_closed

    def run(self) -> None:
        while not self._is_stopping():
            try:
                self._brokers.attempt(self._receive)
            except Error as error:
                if self._is_stopping():
                    return
                if not error.is_transient:
                    raise
                log.warning("reopening the subscription %s: %s", self._subscription, error)
            except ValueError:  # gRPC's answer to a call on a closed channel
                if self._brokers.is_closed:
                    return
                raise
            # Not `stop.wait`, which holds a lock that `stop.set` needs in a signal handler.
            time.sleep(next(self._pauses))

    def _receive(self, channel: ReloadingChannel) -> None:
        token = channel.token()
        stream = v1.SubscriberStub(channel).Receive(self._request)
        ended = threading.Event()
        try:
            _in_background(self._keep_lease, stream, ended)
            session = dict(stream.initial_metadata() or ()).get("weir-session")
            if session and token:
                _in_background(_keep_session, channel, session, token, ended)
            for response in stream:
                self._pauses = backoff()
                lease_ms = max(response.ack_deadline_ms or _LEASE_MS_DEFAULT, _LEASE_MS_MIN)
                for got in response.messages:
                    with self._handling:
                        if self._is_stopping():
                            return
                        self._handle(got, lease_ms)
        finally:
            ended.set()
            stream.cancel()

    def _handle(self, got: v1.ReceivedMessage, lease_ms: int) -> None:
        ids: dict[str, Any] = {"subscription": self._subscription, "ack_ids": [got.ack_id]}
        extension = v1.ExtendIdsRequest(**ids, deadline_ms=lease_ms)
        begun = time.monotonic()
        # The first extension reports the start. Until then, the message costs no attempt.
        if not self._settle(lambda stub, left: stub.ExtendIds(extension, timeout=left)):
            return
        self._lease = _Lease(extension, extended=begun, end=begun + self._lease_max)
        place = f"offset {got.offset} of partition {got.partition} of {self._subscription}"
        nack = None
        is_committed = self._handled[got.ack_id] = threading.Event()
        try:
            result = self._handler(got)
            while isinstance(result, Future):  # the work goes on in another thread
                result = result.result()
        except Reject as rejection:
            nack = v1.NackIdsRequest(**ids, reject=str(rejection)[:255])
        except Fenced:  # every further message would fail, too
            release = v1.NackIdsRequest(**ids, uncounted=True)
            with contextlib.suppress(Error):
                self._settle(lambda stub, left: stub.NackIds(release, timeout=left))
            raise
        except Exception:  # noqa: BLE001
            log.exception("the handler has failed for %s", place)
            nack = v1.NackIdsRequest(**ids)
        else:
            # Its work is not done, so it must not be acknowledged.
            if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
                raise TypeError("the handler is asynchronous; pass a function that waits for it")
        finally:
            self._lease = None
            self._handled.pop(got.ack_id, None)
        if is_committed.is_set():
            return
        if nack is None:
            ack = v1.AcknowledgeIdsRequest(**ids)
            is_settled = self._settle(lambda stub, left: stub.AcknowledgeIds(ack, timeout=left))
        else:
            is_settled = self._settle(lambda stub, left: stub.NackIds(nack, timeout=left))
        if not is_settled:
            log.warning("the lease of %s has ended; it may be redelivered", place)

    def _settle(self, call: Callable[[v1.SubscriberStub, float], v1.SettleIdsResponse]) -> bool:
        """Returns False if the lease has ended.

        Any other error ends the stream, so that no later message overtakes this one.
        """
        try:
            self._brokers.repeat(
                _SETTLE_WITHIN,
                lambda channel, left: check_settled(call(v1.SubscriberStub(channel), left)),
            )
        except Error as error:
            if error.reason != "ACK_ID_EXPIRED":
                raise
            return False
        return True

    def _keep_lease(self, stream: grpc.RpcContext, ended: threading.Event) -> None:
        """Extends the handler's lease after each third of it, and ends the stream on request."""
        while not ended.wait(_TICK):
            if self._is_stopping() and self._handling.acquire(blocking=False):
                stream.cancel()
                self._handling.release()
            lease = self._lease
            now = time.monotonic()
            if lease is None:
                continue
            if now >= lease.end:
                # While it is attached, a stuck consumer would get the message again.
                log.warning("the handler of %s takes too long; returning its messages", self._subscription)
                stream.cancel()
                return
            if now >= lease.extended + lease.extension.deadline_ms / 3_000:
                self._extend(lease)

    def _extend(self, lease: _Lease) -> None:
        begun = time.monotonic()
        with contextlib.suppress(Error):  # the next tick tries again
            is_held = self._settle(lambda stub, left: stub.ExtendIds(lease.extension, timeout=left))
            lease.extended = begun if is_held else math.inf


def _keep_session(channel: ReloadingChannel, session: str, token: str, ended: threading.Event) -> None:
    """Shows each new token to the broker of a stream, which otherwise ends with the previous one."""
    while not ended.wait(5 * _TICK):
        current = channel.token() or token
        if current == token:
            continue
        try:
            v1.SessionStub(channel).Renew(v1.RenewRequest(sessions=[session]), timeout=_SETTLE_WITHIN)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.FAILED_PRECONDITION:
                continue
            log.warning("the stream will end with its previous token: %s", error.details())
        token = current


def _in_background(function: Callable[..., None], *arguments: object) -> None:
    def run() -> None:
        with contextlib.suppress(ValueError):  # the channel was closed
            function(*arguments)

    threading.Thread(target=run, name="weir", daemon=True).start()
