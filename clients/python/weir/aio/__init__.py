"""The client for asyncio.

Handlers and callbacks run in the event loop. The connections are served by threads, as those of
`weir.Client` are, so leases and sessions outlast a blocked loop.
"""

from ._client import Client
from ._publisher import Publisher, PublishFuture
from ._transactions import ProducerGroup, Transaction, TransactionalProducer

__all__ = ["Client", "ProducerGroup", "PublishFuture", "Publisher", "Transaction", "TransactionalProducer"]
