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
        message += " with the audience of this cluster"
    elif error.code() == grpc.StatusCode.UNAVAILABLE and not reason:
        message += "; check WEIR_SERVER, and that WEIR_CA_FILE, or the pod's volume, has the CA"
        message += " of this cluster"
    return Error(error.code(), reason, message)


def check_settled(response: v1.SettleIdsResponse) -> None:
    """Raises the error of an ack id that was not settled."""
    for failure in response.failures:
        error = failure.error
        raise Error(_CODES.get(error.code, grpc.StatusCode.UNKNOWN), error.reason, error.message)
