"""Client of the message broker Weir. `weir.v1` has the messages and stubs of the whole API."""

from . import v1
from ._client import Client
from ._errors import Aborted, Error, Fenced, OutcomeUnknown, Reject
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
    "OutcomeUnknown",
    "ProducerGroup",
    "Reject",
    "Transaction",
    "TransactionalProducer",
    "channel",
    "receive",
    "v1",
]
