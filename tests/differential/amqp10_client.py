"""A client of AMQP 1.0 on the engine of Qpid Proton, which uses links and transactions as Qpid JMS does."""

from collections.abc import Callable
from typing import Any

import proton
from jms_client import (
    DEFAULT_PRIORITY,
    EXPIRY,
    PREFETCH,
    PROPERTY_NAMES,
    Client,
    Subscriber,
)
from proton import Delivery, Described, Endpoint, Link, Message, Terminus, symbol, ulong
from proton.reactor import DurableSubscription, Selector
from weir_harness import unique, until

DECLARED = 0x33
TRANSACTIONAL = 0x34
ACCEPTED = Described(ulong(0x24), [])
OUTCOMES = {
    "accept": Delivery.ACCEPTED,
    "release": Delivery.RELEASED,
    "fail": Delivery.MODIFIED,
    "reject": Delivery.REJECTED,
}


def is_closed(endpoint: Endpoint) -> bool:
    return bool(endpoint.state & Endpoint.REMOTE_CLOSED)


class Amqp10Client(Client):
    def __init__(self, port: int, client_id: str) -> None:
        # A broker frees the id of a lost connection in the background.
        until(lambda: self._connect(port, client_id))

    def _connect(self, port: int, client_id: str) -> bool:
        super().__init__(port)
        self._senders: dict[str | None, Link] = {}
        self._receivers: dict[Subscriber, Link] = {}
        self._connection = proton.Connection()
        self._connection.container = client_id
        self._transport = proton.Transport()
        self._transport.sasl().allowed_mechs("ANONYMOUS")
        self._transport.bind(self._connection)

        self._connection.open()
        try:
            self._wait(lambda: not self._connection.state & Endpoint.REMOTE_UNINIT)
            self._session = self._begin_session()
        except ConnectionError:
            self.cut()
        return self.is_open

    def _begin_session(self) -> proton.Session:
        session = self._connection.session()
        session.open()
        self._wait(lambda: session.state & Endpoint.REMOTE_ACTIVE)
        return session

    def _flush(self) -> None:
        while (size := self._transport.pending()) > 0:
            self.socket.sendall(self._transport.peek(size))
            self._transport.pop(size)

    def _wait(self, is_done: Callable[[], object]) -> None:
        self._flush()
        while not is_done():
            if is_closed(self._connection) or self._transport.capacity() < 0:
                self.cut()
                raise ConnectionError(self._connection.remote_condition or self._transport.condition)

            self._transport.push(self.read(self._transport.capacity()))
            for subscriber in list(self.subscribers):
                self._receive(subscriber, self._receivers[subscriber])
            self._flush()

    def _receive(self, subscriber: Subscriber, link: Link) -> None:
        while (delivery := link.current) and not delivery.partial:
            message = Message()
            message.decode(link.recv(delivery.pending))
            link.advance()
            subscriber.note(
                delivery,
                bytes(message.body),
                id=message.id,
                redelivered=message.delivery_count,
                priority=message.priority,
                properties={
                    name: value for name, value in (message.properties or {}).items() if name in PROPERTY_NAMES
                },
                correlation=message.correlation_id,
                type=message.subject,
                expires=message.expiry_time,
            )
        if is_closed(link):
            self.subscribers.remove(subscriber)
            link.close()

    def synchronize(self) -> None:
        # Proton would write the frame of a new session before waiting frames of other kinds.
        self._flush()
        session = self._begin_session()
        session.close()
        self._wait(lambda: is_closed(session))

    def sender(self, address: str | None) -> Link:
        """Returns the link to an address, or without one the link to the transaction coordinator."""
        if address not in self._senders or is_closed(self._senders[address]):
            link = self._senders[address] = self._session.sender(unique())
            if address:
                link.target.address = address.replace("/", "://")
            else:
                link.target.type = Terminus.COORDINATOR
                link.target.capabilities.put_object(symbol("amqp:local-transactions"))
            link.open()
            self._wait(lambda: link.credit or is_closed(link))
        return self._senders[address]

    def _transfer(self, address: str | None, message: Message) -> Delivery:
        link = self.sender(address)
        delivery = link.send(message)
        if address and self.transaction:
            delivery.local.data = [self.transaction]
            delivery.update(TRANSACTIONAL)
        self._wait(lambda: delivery.remote_state or is_closed(link))
        return delivery

    @staticmethod
    def _answer(delivery: Delivery) -> str:
        if delivery.remote_state == TRANSACTIONAL:
            is_accepted = delivery.remote.data[1].descriptor == ACCEPTED.descriptor
        else:
            is_accepted = delivery.remote_state in (Delivery.ACCEPTED, DECLARED)
        delivery.settle()
        return "ok" if is_accepted else "refused"

    def send(self, address: str, body: bytes, fields: dict[str, Any]) -> str:
        message = Message(
            body,
            inferred=True,
            durable=True,
            id=f"ID:{unique()}" if fields["has_id"] else None,
            priority=DEFAULT_PRIORITY if fields.get("priority") is None else fields["priority"],
            properties=fields.get("properties"),
            correlation_id=fields.get("correlation"),
            subject=fields.get("type"),
            group_id=fields.get("group"),
            expiry_time=EXPIRY.get(fields.get("expires"), 0) / 1000,
        )
        return self._answer(self._transfer(address, message))

    def subscribe(self, address: str, subscriber: Subscriber) -> str:
        # In a session of its own, the link can have the name of one that was detached.
        link = self._begin_session().receiver("durable" if subscriber.is_durable else unique())
        link.source.address = address.replace("/", "://")
        link.snd_settle_mode = Link.SND_SETTLED if subscriber.options.get("ack") == "auto" else Link.SND_UNSETTLED
        if subscriber.is_durable:
            DurableSubscription().apply(link)
        if "selector" in subscriber.options:
            Selector(subscriber.options["selector"], "jms-selector").apply(link)

        link.open()
        self._wait(lambda: link.remote_source.address or is_closed(link))
        if is_closed(link):
            link.close()
            return "refused"

        self._receivers[subscriber] = link
        self.subscribers.append(subscriber)
        self.grant_credit(subscriber, subscriber.options.get("prefetch", PREFETCH))
        return "ok"

    def grant_credit(self, subscriber: Subscriber, count: int) -> None:
        self._receivers[subscriber].flow(count)
        self.synchronize()

    def unsubscribe(self, subscriber: Subscriber, remove: bool) -> str:
        self.subscribers.remove(subscriber)
        link = self._receivers[subscriber]
        if subscriber.is_durable and not remove:
            link.detach()
        else:
            link.close()
            self._wait(lambda: is_closed(link))

        self._flush()
        link.session.close()
        self._wait(lambda: is_closed(link.session))
        return "refused" if link.remote_condition else "ok"

    def settle(self, subscriber: Subscriber, position: int, outcome: str) -> None:
        delivery = subscriber.held.pop(position)
        if self.transaction and outcome == "accept":
            delivery.local.data = [self.transaction, ACCEPTED]
            delivery.update(TRANSACTIONAL)
        else:
            delivery.local.failed = outcome == "fail"
            delivery.update(OUTCOMES[outcome])
        delivery.settle()
        self.synchronize()

    def begin(self) -> str:
        delivery = self._transfer(None, Message(Described(symbol("amqp:declare:list"), [None])))
        if delivery.remote_state == DECLARED:
            self.transaction = bytes(delivery.remote.data[0])
        return self._answer(delivery)

    def end(self, decision: str) -> str:
        discharge = Described(symbol("amqp:discharge:list"), [self.transaction, decision == "abort"])
        self.transaction = None
        return self._answer(self._transfer(None, Message(discharge)))

    def disconnect(self, abruptly: bool) -> None:
        if not abruptly:
            self._connection.close()
            self._wait(lambda: is_closed(self._connection))
        self.cut()
