"""Request and reply. A request is a message with the address of an inbox at a broker."""

from __future__ import annotations

import contextlib
import copy
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import Future, InvalidStateError

import grpc

from . import _process, _trace, v1
from ._brokers import Brokers
from ._errors import Error, of_call, timed_out, unavailable
from ._fork import ForkAware, ProcessLock, watch_forks
from ._messages import header, set_header
from ._settings import log
from ._stream import Stream

_REPLY_TO = "weir-reply-to"
_CORRELATION_ID = "weir-correlation-id"


class Request:
    """A request that waits for its reply. That is None if the client was closed first."""

    def __init__(self, topic: str, message: v1.Message, timeout: float) -> None:
        self.id = uuid.uuid4().hex.encode()
        self.reply: Future[v1.Message | None] = Future()
        self.inboxes: list[_Inbox] = []  # any of its attempts may be the stored one
        self._end = time.monotonic() + timeout

        set_header(message, _CORRELATION_ID, self.id)
        _trace.add_current([message])
        self.publish = v1.PublishRequest(topic=topic, messages=[message], message_id=self.id.decode())

    def left(self) -> float:
        return max(self._end - time.monotonic(), 0)

    def complete(self, reply: v1.Message | None) -> None:
        with contextlib.suppress(InvalidStateError):  # the first reply counts
            self.reply.set_result(reply)

    def result(self) -> v1.Message:
        if not self.reply.done():
            raise timed_out(f"no reply from the consumers of {self.publish.topic}; the request may still be processed")
        reply = self.reply.result()
        if reply is None:
            raise Error(grpc.StatusCode.CANCELLED, "", "the client was closed before the reply arrived")
        return reply


class _Inbox:
    def __init__(self, brokers: Brokers, pending: dict[bytes, Request]) -> None:
        self.stream: Stream[v1.InboxMessage] = Stream(brokers)
        self.error: Error | None = None
        self.address = ""
        self.answered = threading.Event()
        self._pending = pending
        self._thread = _process.start_thread(self._read)

    def _read(self) -> None:
        try:
            with self.stream.open(lambda channel: v1.RequesterStub(channel).Inbox(v1.InboxRequest())) as responses:
                for response in responses:
                    if response.address:
                        self.address = response.address
                        self.answered.set()
                    elif request := self._pending.get(header(response.message, _CORRELATION_ID) or b""):
                        request.complete(response.message)
            self.error = unavailable("the broker has closed the inbox")
        except Error as error:
            self.error = error
        self.answered.set()

    def close(self) -> None:
        self.stream.cancel()
        self._thread.join()


class Requester(ForkAware):
    """The pending requests of a client, and their inbox."""

    def __init__(self, brokers: Brokers) -> None:
        self._brokers = brokers
        self._reset()
        watch_forks(self)

    def before_fork(self) -> bool:
        with self._lock:
            if self._pending or not self._inboxes:
                return False
            while self._inboxes:
                self._inboxes.pop().stream.cancel()
            return True

    def after_fork_in_child(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self._lock = ProcessLock()
        self._pending: dict[bytes, Request] = {}
        self._inboxes: list[_Inbox] = []

    @contextlib.contextmanager
    def pending(self, topic: str, message: v1.Message, timeout: float) -> Iterator[Request]:
        request = Request(topic, message, timeout)
        self._pending[request.id] = request
        try:
            yield request
        finally:
            del self._pending[request.id]

    def send(self, request: Request) -> None:
        def attempt(channel: grpc.Channel, left: float) -> None:
            set_header(request.publish.messages[0], _REPLY_TO, self._address(request, left).encode())
            v1.PublisherStub(channel).Publish(request.publish, timeout=min(left, request.left()))

        self._brokers.repeat(request.left(), attempt)

    def _address(self, request: Request, timeout: float) -> str:
        inbox = self._current_inbox(request)
        if not inbox.answered.wait(timeout):
            self._brokers.move_on(inbox.stream.moves)
            raise timed_out("the broker has not opened an inbox")
        if inbox.error:
            raise copy.copy(inbox.error)
        return inbox.address

    def _current_inbox(self, request: Request) -> _Inbox:
        """An inbox has no sign of life, so it follows the calls when they leave a frozen broker."""
        if self._brokers.is_closed:
            raise ValueError("the client is closed")

        with self._lock:
            self._inboxes = [inbox for inbox in self._inboxes if not inbox.error]
            if not self._inboxes or self._inboxes[-1].stream.moves != self._brokers.moves:
                self._inboxes.append(_Inbox(self._brokers, self._pending))
                self._close_unused_inboxes()
            request.inboxes.append(self._inboxes[-1])
            return self._inboxes[-1]

    def _close_unused_inboxes(self) -> None:
        used = {inbox for request in list(self._pending.values()) for inbox in request.inboxes}
        for inbox in self._inboxes[:-1]:
            if inbox not in used:
                inbox.stream.cancel()

    def close(self) -> None:
        for inbox in list(self._inboxes):
            inbox.close()
        for request in list(self._pending.values()):
            request.complete(None)


def reply(brokers: Brokers, got: v1.ReceivedMessage, message: v1.Message, timeout: float) -> None:
    address = header(got, _REPLY_TO)
    correlation_id = header(got, _CORRELATION_ID)
    if address is None or correlation_id is None:
        problem = f"the message lacks the header {_REPLY_TO} or {_CORRELATION_ID}, so it does not request a reply"
        raise Error(grpc.StatusCode.INVALID_ARGUMENT, "NO_REPLY_TO", problem)

    set_header(message, _CORRELATION_ID, correlation_id)
    _trace.add_current([message])
    _send_reply(brokers, v1.ReplyRequest(address=address.decode(errors="replace"), message=message), timeout)


def _send_reply(brokers: Brokers, request: v1.ReplyRequest, timeout: float) -> None:
    """A requester that has left, or whose broker is dead or frozen, must not block the responder."""
    last_reason = ""

    def attempt(channel: grpc.Channel, left: float) -> None:
        nonlocal last_reason
        try:
            v1.RequesterStub(channel).Reply(request, timeout=left)
        except grpc.RpcError as failure:
            last_reason = of_call(failure).reason or last_reason
            raise

    try:
        brokers.repeat(timeout, attempt)
    except Error as error:
        # A timeout alone proves nothing about the requester: the responder's own broker may be frozen.
        reason = last_reason if error.code == grpc.StatusCode.DEADLINE_EXCEEDED else error.reason
        if reason != "NO_INBOX":
            raise
        if error.is_transient:
            log.warning("discarding a reply: %s", error)
