"""A connection that shows each frame and sends any bytes, for what pika hides or refuses to send."""

import socket
import struct
from typing import Any

from pika import spec
from probe import PATIENCE, PORT, Broker

HEADER = b"AMQP\x00\x00\x09\x01"
METHOD, CONTENT_HEADER, BODY, HEARTBEAT = 1, 2, 3, 8
CAPABILITIES = {"authentication_failure_close": True, "basic.nack": True, "consumer_cancel_notify": True}


def frame(kind: int, channel: int, payload: bytes, end: bytes = b"\xce") -> bytes:
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + end


def method(value: Any, channel: int = 1) -> bytes:
    return frame(METHOD, channel, struct.pack(">I", value.INDEX) + b"".join(value.encode()))


def content_header(size: int, properties: bytes = b"\0\0", channel: int = 1) -> bytes:
    return frame(CONTENT_HEADER, channel, struct.pack(">HHQ", 60, 0, size) + properties)


def publish(key: str, body: bytes = b"m", properties: bytes = b"\0\0", **fields: Any) -> bytes:
    start = method(spec.Basic.Publish(routing_key=key, **fields)) + content_header(len(body), properties)
    return start + b"".join(frame(BODY, 1, body[at : at + 4088]) for at in range(0, len(body), 4088))


def short(text: bytes) -> bytes:
    return bytes([len(text)]) + text


def long(text: bytes) -> bytes:
    return struct.pack(">I", len(text)) + text


def headers(entries: bytes) -> bytes:
    """Returns properties that have only a table of headers with these encoded entries."""
    return b"\x20\x00" + long(entries)


def describe(received: Any) -> str:
    if isinstance(received, str):
        return received
    if isinstance(received, spec.Connection.Close | spec.Channel.Close):
        scope = received.NAME.partition(".")[0].lower()
        return f"{scope} {received.reply_code} {received.reply_text} (method {received.class_id}.{received.method_id})"
    fields = " ".join(f"{name}={value!r}" for name, value in vars(received).items())
    return f"{received.NAME}({fields})"


class Wire:
    def __init__(self, broker: Broker, port: int = PORT) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self._socket.makefile("rb")
        self.heartbeats = 0
        broker.keep(self)

    def close(self) -> None:
        self.input.close()
        self._socket.close()

    def send(self, *parts: Any) -> "Wire":
        """Sends bytes, and methods on channel 1."""
        self._socket.sendall(b"".join(part if isinstance(part, bytes) else method(part) for part in parts))
        return self

    def frame(self) -> tuple[int, bytes]:
        """Returns the type and payload of the next frame."""
        start = self.input.read(7)
        if len(start) < 7:
            raise ConnectionResetError
        kind, _, size = struct.unpack(">BHI", start)
        return kind, self.input.read(size + 1)[:-1]

    def receive(self) -> Any:
        """Returns the next method, `closed` or `silence`. It keeps `properties` and the frames of the `body`."""
        try:
            while (received := self.frame())[0] == HEARTBEAT:
                self.heartbeats += 1
            value = spec.methods[int.from_bytes(received[1][:4], "big")]()
            value.decode(received[1], 4)
            if spec.has_content(value.INDEX):
                header = self.frame()[1]
                self.properties, self.body = header[12:], []
                while sum(map(len, self.body)) < int.from_bytes(header[4:12], "big"):
                    self.body.append(self.frame()[1])
        except ConnectionError:
            return "closed"
        except TimeoutError:
            return "silence"
        return value

    def call(self, *parts: Any) -> Any:
        return self.send(*parts).receive()

    def answer(self, *parts: Any) -> str:
        return describe(self.call(*parts))

    def answers(self, count: int, *parts: Any) -> str:
        self.send(*parts)
        return ", ".join(describe(self.receive()) for _ in range(count))

    def log_in(self, mechanism: str = "PLAIN", response: bytes = b"\0guest\0guest", capabilities: Any = None) -> Any:
        self.start = self.call(HEADER)
        properties = {"capabilities": CAPABILITIES if capabilities is None else capabilities}
        return self.call(method(spec.Connection.StartOk(properties, mechanism, response, "en_US"), 0))

    def tune(self, host: str = "/", channel_max: int = 100, frame_max: int = 131072, heartbeat: int = 0) -> Any:
        tuned = spec.Connection.TuneOk(channel_max, frame_max, heartbeat)
        return self.call(method(tuned, 0), method(spec.Connection.Open(host), 0))


def opened(broker: Broker, capabilities: Any = None, port: int = PORT, **tuning: Any) -> Wire:
    """Returns a connection whose channel 1 is open."""
    wire = Wire(broker, port)
    assert isinstance(wire.log_in(capabilities=capabilities), spec.Connection.Tune)
    assert isinstance(wire.tune(**tuning), spec.Connection.OpenOk)
    assert isinstance(wire.call(spec.Channel.Open()), spec.Channel.OpenOk)
    return wire
