"""Adapter for stomp.py; see ../README.md."""

import contextlib
from concurrent.futures import Future

import stomp
from connections import Connection, Refused, numbers, serve
from stomp.exception import NotConnectedException


class Stomp(Connection, stomp.ConnectionListener):
    def __init__(self, request):
        super().__init__(request)
        host, _, port = request["address"].rpartition(":")
        self.receipts, self.connected, self.refused = {}, Future(), None
        self.stomp = stomp.Connection12([(host, int(port))], reconnect_attempts_max=1)
        self.stomp.set_listener("", self)
        self.stomp.connect()
        self.result(self.connected)

    def on_connected(self, _frame):
        self.connected.set_result(None)

    def on_disconnected(self):
        self.end("the connection is lost")

    def on_receipt(self, frame):
        self.receipts.pop(frame.headers["receipt-id"]).set_result(None)

    def on_error(self, frame):
        """An error ends the connection."""
        reason = f"{frame.headers.get('message')}: {frame.body}"
        if frame.headers.get("message") == "precondition_failed":
            self.refused = frame.headers.get("receipt-id")
        self.end(reason)

    def on_message(self, frame):
        self.deliver(frame.headers["ack"], key=frame.headers.get("weir-key"), value=frame.body)

    def confirmed(self, command, *arguments, **headers):
        receipt, future = str(next(numbers)), Future()
        self.receipts[receipt] = future
        command(*arguments, receipt=receipt, **headers)
        try:
            self.result(future)
        except ConnectionError as error:
            if receipt == self.refused:
                raise Refused(error) from None
            raise

    def send(self, request):
        headers = {"weir-key": request["key"]} if request.get("key") else {}
        self.confirmed(self.stomp.send, f"/queue/{request['topic']}", request["value"], **headers)

    def subscribe(self, request):
        queue, headers = (f"/amq/queue/{request['subscription']}", {"prefetch-count": request["outstanding"]})
        self.confirmed(self.stomp.subscribe, queue, "1", "client-individual", **headers)

    def settle(self, request):
        delivery = self.held.pop(request["ack"])
        if request["as"] == "ack":
            self.stomp.ack(delivery)
        else:
            self.stomp.nack(delivery, requeue="false" if request["as"] == "reject" else "true")

    def close(self):
        with contextlib.suppress(NotConnectedException, OSError):
            self.confirmed(self.stomp.disconnect)
        self.end("closed")


serve(Stomp, "stomp.py", "stomp", can=["reject", "exclusive"])
