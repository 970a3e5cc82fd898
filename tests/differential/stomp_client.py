"""A client of STOMP 1.2, which awaits a receipt for each frame."""

from typing import Any

from jms_client import (
    DEFAULT_PRIORITY,
    EXPIRY,
    PREFETCH,
    PROPERTY_NAMES,
    Client,
    Subscriber,
)
from stomp.utils import Frame, convert_frame, parse_headers
from weir_harness import unique, until


class StompClient(Client):
    def __init__(self, port: int, client_id: str) -> None:
        # A broker frees the id of a lost connection in the background.
        until(lambda: self._connect(port, client_id) == "ok")

    def _connect(self, port: int, client_id: str) -> str:
        super().__init__(port)
        self._input = bytearray()
        self._write("CONNECT", {"accept-version": "1.2", "host": "/", "client-id": client_id})
        return self._answer()

    def _write(self, command: str, headers: dict[str, Any], body: bytes = b"") -> None:
        escaped = {name: str(value).replace(":", r"\c") for name, value in headers.items() if value is not None}
        self.socket.sendall(b"".join(convert_frame(Frame(command, escaped, body))))

    def _call(self, command: str, headers: dict[str, Any], body: bytes = b"") -> str:
        self._write(command, headers | {"receipt": "r"}, body)
        return self._answer()

    def _answer(self) -> str:
        while (frame := self._frame()).cmd == "MESSAGE":
            self._note(frame.headers, frame.body)
        if frame.cmd != "ERROR":
            return "ok"

        # ActiveMQ keeps the connection after some errors, which the specification forbids.
        self.cut()
        return "refused"

    def _frame(self) -> Frame:
        # No body of a program has a zero byte.
        while (end := self._input.find(0)) < 0:
            self._input += self.read(1 << 20)
        head, _, body = bytes(self._input[:end]).lstrip().partition(b"\n\n")
        del self._input[: end + 1]

        command, *lines = head.decode().splitlines()
        return Frame(command, parse_headers(lines), body)

    def _note(self, headers: dict[str, str], body: bytes) -> None:
        for subscriber in self.subscribers:
            if subscriber.id == headers["subscription"]:
                subscriber.note(
                    headers.get("ack"),
                    body,
                    id=headers["message-id"].partition("@")[0],  # Weir adds a position if the client settles
                    redelivered=headers.get("redelivered") == "true",
                    priority=headers.get("priority", "4"),
                    properties={name: headers[name] for name in PROPERTY_NAMES if name in headers},
                    correlation=headers.get("correlation-id"),
                    type=headers.get("type"),
                    expires=headers.get("expires", "0"),
                )

    def synchronize(self) -> None:
        self._call("SEND", {"destination": "/topic/barrier"})

    def send(self, address: str, body: bytes, fields: dict[str, Any]) -> str:
        headers = {
            "destination": f"/{address}",
            "content-length": len(body),
            "persistent": "true",
            "transaction": self.transaction,
            "priority": fields.get("priority", DEFAULT_PRIORITY),
            "correlation-id": fields.get("correlation"),
            "type": fields.get("type"),
            "JMSXGroupID": fields.get("group"),
            "expires": EXPIRY.get(fields.get("expires")),
        }
        return self._call("SEND", headers | fields.get("properties", {}), body)

    def subscribe(self, address: str, subscriber: Subscriber) -> str:
        self.subscribers.append(subscriber)
        headers = {
            "destination": f"/{address}",
            "id": subscriber.id,
            "ack": subscriber.options.get("ack", "client-individual"),
            "selector": subscriber.options.get("selector"),
            "activemq.prefetchSize": subscriber.options.get("prefetch", PREFETCH),
            "activemq.subscriptionName": "durable" if subscriber.is_durable else None,
        }
        return self._call("SUBSCRIBE", headers)

    def unsubscribe(self, subscriber: Subscriber, remove: bool) -> str:
        self.subscribers.remove(subscriber)
        answer = self._call("UNSUBSCRIBE", {"id": subscriber.id})
        if answer == "ok" and remove and subscriber.is_durable:
            return self._call("UNSUBSCRIBE", {"id": subscriber.id, "activemq.subscriptionName": "durable"})
        return answer

    def settle(self, subscriber: Subscriber, position: int, outcome: str) -> str | None:
        is_cumulative = subscriber.options.get("ack") == "client"
        # ActiveMQ's NACK cannot return a message, cover earlier ones, or be part of a transaction.
        if outcome != "accept" and (outcome != "reject" or is_cumulative or self.transaction):
            return None

        headers = {"id": subscriber.held[position], "transaction": self.transaction}
        del subscriber.held[0 if is_cumulative else position : position + 1]
        return self._call("ACK", headers) if outcome == "accept" else self._call("NACK", headers | {"requeue": "false"})

    def begin(self) -> str:
        self.transaction = unique()
        return self._call("BEGIN", {"transaction": self.transaction})

    def end(self, decision: str) -> str:
        answer = self._call(decision.upper(), {"transaction": self.transaction})
        self.transaction = None
        return answer

    def disconnect(self, abruptly: bool) -> None:
        if not abruptly:
            self._call("DISCONNECT", {})
        self.cut()
