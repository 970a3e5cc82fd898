"""Errors of calls, and which of them may pass."""

from __future__ import annotations

from typing import Any

import grpc
from google.rpc import error_details_pb2, status_pb2

from . import v1

_PASSING = {
    grpc.StatusCode.ABORTED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.UNKNOWN,
}
# Brokers deny a call that they do not know.
_UNKNOWN_METHOD = "this port does not have the method"
_CODES = {code.value[0]: code for code in grpc.StatusCode}


class Error(Exception):
    """A call has failed. `reason` is the stable name of the cause, such as NO_TOPIC.

    The reason is empty if no broker has answered.
    """

    def __init__(self, code: grpc.StatusCode, reason: str, message: str) -> None:
        super().__init__(code, reason, message)
        self.code = code
        self.reason = reason
        self.message = message

    def __str__(self) -> str:
        return f"{self.reason or self.code.name}: {self.message}"

    @property
    def is_transient(self) -> bool:
        """True if the same call may succeed later. Such a publish may have been stored."""
        was_reset = self.code == grpc.StatusCode.INTERNAL and not self.reason
        return self.code in _PASSING or was_reset or self.reason == "EXPIRED"


class Aborted(Error):
    """Nothing of the transaction takes effect. The producer can begin another one."""


class OutcomeUnknown(Error):
    """The transaction takes effect completely or not at all. The producer can begin another one."""


class Fenced(Error):
    """The producer has lost its transactional id.

    If that happened during the commit, the transaction may have been committed before.
    """


class Reject(Exception):
    """A handler raises this to make its message a dead letter, without further attempts."""


class Retry(Exception):
    """A handler raises this to have its message redelivered after `delay` seconds. It counts as a failure."""

    def __init__(self, why: str, delay: float) -> None:
        if not 0 <= delay <= 86_400:
            raise ValueError(f"the delay is {delay} s; use 0 to 86400")
        super().__init__(why, delay)
        self.delay = delay

    def __str__(self) -> str:
        return str(self.args[0])


def of_call(error: grpc.RpcError) -> Error:
    reason = ""
    trailers: Any = error.trailing_metadata()
    for name, value in trailers or ():
        if name == "grpc-status-details-bin":
            info = error_details_pb2.ErrorInfo()
            if any(detail.Unpack(info) for detail in status_pb2.Status.FromString(value).details):
                reason = info.reason
    message = error.details() or ""
    if error.code() == grpc.StatusCode.UNAUTHENTICATED:
        message += "; check that WEIR_TOKEN_FILE, or the pod's volume, has a current token"
        message += " with the audience of this cluster, or check WEIR_USER and WEIR_PASSWORD_FILE"
    elif error.code() == grpc.StatusCode.UNIMPLEMENTED or message == _UNKNOWN_METHOD:
        message = f"{message or 'the broker does not know this call'}; use the client port of brokers of version 0.3.0"
    elif error.code() == grpc.StatusCode.UNAVAILABLE and not reason:
        message += "; if this persists, check WEIR_SERVER, and that WEIR_CA_FILE, or the pod's volume, has the CA"
        message += " of this cluster"
    return Error(error.code(), reason, message)


def of_item(error: v1.Error) -> Error:
    """Converts the error of a single message or ack id."""
    return Error(_CODES.get(error.code, grpc.StatusCode.UNKNOWN), error.reason, error.message)


def timed_out(message: str) -> Error:
    return Error(grpc.StatusCode.DEADLINE_EXCEEDED, "", message)


def unavailable(message: str) -> Error:
    return Error(grpc.StatusCode.UNAVAILABLE, "", message)
