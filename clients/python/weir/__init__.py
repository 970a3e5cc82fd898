"""Client of the message broker Weir. `weir.v1` has the messages and stubs of the whole API."""

from . import aio, v1
from ._client import Client
from ._consumer import Kept
from ._errors import Aborted, Error, Fenced, OutcomeUnknown, Reject, Retry
from ._messages import header, headers
from ._outbox import Position
from ._publisher import Publisher, PublishFuture
from ._stubs import channel, receive
from ._transactions import (
    HalfMessage,
    ProducerGroup,
    Transaction,
    TransactionalProducer,
)

__all__ = [
    "Aborted",
    "Client",
    "Error",
    "Fenced",
    "HalfMessage",
    "Kept",
    "OutcomeUnknown",
    "Position",
    "ProducerGroup",
    "PublishFuture",
    "Publisher",
    "Reject",
    "Retry",
    "Transaction",
    "TransactionalProducer",
    "aio",
    "channel",
    "header",
    "headers",
    "receive",
    "v1",
]
