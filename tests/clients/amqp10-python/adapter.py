"""Adapter for Qpid Proton; see ../README.md. Only the thread of a connection uses its objects."""

import contextlib
import threading
from concurrent.futures import Future

from connections import Connection, Refused, serve
from proton import Condition, Delivery, Message
from proton.handlers import MessagingHandler
from proton.reactor import ApplicationEvent, Container, EventInjector

OUTCOMES = {
    "ack": Delivery.ACCEPTED,
    "nack": Delivery.MODIFIED,
    "release": Delivery.RELEASED,
    "reject": Delivery.REJECTED,
}


class Amqp(Connection, MessagingHandler):
    def __init__(self, request):
        Connection.__init__(self, request)
        MessagingHandler.__init__(self, prefetch=0, auto_accept=False)
        self.address, self.calls, self.attached = (request["address"], EventInjector(), Future())
        self.sender, self.outcomes = None, {}
        threading.Thread(target=self.run).start()

    def run(self):
        try:
            Container(self).run()
        finally:
            self.end("the connection has ended")

    def call(self, function):
        """Runs a function in the thread of the connection."""
        future = Future()
        self.calls.trigger(ApplicationEvent("call", subject=(function, future)))
        self.result(future)

    def on_call(self, event):
        function, future = event.subject
        try:
            function()
            future.set_result(None)
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)

    def on_start(self, event):
        self.container = event.container
        self.connection = self.container.connect(f"amqp://{self.address}", reconnect=False)
        self.container.selectable(self.calls)

    def on_transport_closed(self, event):
        self.end(str(event.transport.condition or self.connection.remote_condition))
        self.calls.close()

    def on_link_opened(self, event):
        if event.link.remote_source.address and not self.attached.done():
            self.attached.set_result(None)

    def on_link_error(self, event):
        self.end(str(event.link.remote_condition))
        self.connection.close()

    def on_connection_remote_close(self, _event):
        self.connection.close()

    def on_settled(self, event):
        delivery = event.delivery
        if not event.link.is_sender:
            return
        outcome, condition = self.outcomes.pop(delivery.tag), delivery.remote.condition
        if delivery.remote_state == Delivery.ACCEPTED:
            outcome.set_result(None)
        elif condition and condition.name == "amqp:link:message-size-exceeded":
            outcome.set_exception(Refused(str(condition)))
        else:
            outcome.set_exception(RuntimeError(f"{delivery.remote_state}: {condition}"))

    def on_message(self, event):
        message = event.message
        value = message.body if isinstance(message.body, str) else bytes(message.body).decode()
        self.deliver(event.delivery, key=message.group_id, value=value, attempt=message.delivery_count + 1)

    def send(self, request):
        outcome = Future()

        def transfer():
            self.sender = self.sender or self.container.create_sender(self.connection, request["topic"])
            message = Message(request["value"], durable=True, group_id=request.get("key"))
            self.outcomes[self.sender.send(message).tag] = outcome

        self.call(transfer)
        self.result(outcome)

    def subscribe(self, request):
        def attach():
            self.receiver = self.container.create_receiver(self.connection, request["subscription"])
            self.receiver.flow(request["outstanding"])

        self.call(attach)
        self.result(self.attached)

    def settle(self, request):
        def dispose():
            delivery = self.held.pop(request["ack"])
            delivery.local.failed = request["as"] == "nack"
            if request["as"] == "reject":
                delivery.local.condition = Condition("amqp:internal-error", request["reason"])
            delivery.update(OUTCOMES[request["as"]])
            delivery.settle()
            self.receiver.flow(1)

        self.call(dispose)

    def close(self):
        with contextlib.suppress(ConnectionError):
            self.call(lambda: self.connection.close())
        self.ended.result()


serve(Amqp, "python-qpid-proton", "amqp", can=["release", "reject", "reason", "exclusive"])
