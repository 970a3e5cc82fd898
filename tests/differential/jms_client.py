"""What the clients of STOMP and AMQP 1.0 have in common. They have no threads or timers.

Their calls answer `ok` or `refused`, because each broker has its own texts for errors.
"""

import contextlib
import socket
from dataclasses import dataclass, field
from typing import Any

from weir_harness import PATIENCE

# Times of expiry in ms, in 2001 and 2096. No speed of the machine changes their effect.
EXPIRY = {"past": 1_000_000_000_000, "future": 4_000_000_000_000}
DEFAULT_PRIORITY = 4
PREFETCH = 500
PROPERTY_NAMES = ("n", "s", "b")


@dataclass(eq=False)
class Subscriber:
    id: str
    client: str
    destination: str
    options: dict[str, Any]
    received: list[dict[str, Any]] = field(default_factory=list)
    # The protocol's handles of the unsettled deliveries.
    held: list[Any] = field(default_factory=list)

    @property
    def is_durable(self) -> bool:
        return "durable" in self.options

    def note(self, handle: Any, body: bytes, **fields: Any) -> None:
        self.received.append({"body": body.rstrip().decode(), "size": len(body)} | fields)
        if self.options.get("ack") != "auto":
            self.held.append(handle)


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.is_open = True
        self.subscribers: list[Subscriber] = []
        self.transaction: Any = None

    def read(self, size: int) -> bytes:
        if data := self.socket.recv(size):
            return data
        self.cut()
        raise ConnectionError("the broker has closed the connection")

    def cut(self) -> None:
        """Ends the connection without a word, and waits until the broker has noticed that."""
        self.is_open = False
        with self.socket, contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)
            while self.socket.recv(65536):
                pass
