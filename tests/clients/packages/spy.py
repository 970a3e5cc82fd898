"""A gRPC server in front of a broker, which shows a test the calls of a library, and lets it change them."""

import contextlib
import queue
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import grpc
from cluster import Cluster
from google.protobuf import descriptor_pool, message_factory
from weir import v1


class Spy(grpc.GenericRpcHandler):
    """All its dictionaries have the names of methods as their keys. `variables` make a client call it."""

    def __init__(self, cluster: Cluster) -> None:
        self.calls: dict[str, list[grpc.ServicerContext]] = defaultdict(list)
        self.requests: dict[str, list[Any]] = defaultdict(list)
        # Each response with the last request before it.
        self.answered: dict[str, list[tuple[Any, Any]]] = defaultdict(list)
        # These run before a call is passed on, and may abort it.
        self.on_call: dict[str, Callable[[grpc.ServicerContext], object]] = {}
        # These get the last request and a response, which they may change.
        self.on_response: dict[str, Callable[[Any, Any], object]] = {"Get": self._advertise}
        self._gates: dict[str, threading.Event] = {}

        self._token = (cluster.security / "token").read_text().strip()
        trusted = grpc.ssl_channel_credentials((cluster.security / "ca.crt").read_bytes())
        self._broker = grpc.secure_channel(cluster.brokers[0]["client"], trusted)
        self._server = grpc.server(ThreadPoolExecutor(64), [self], options=[("grpc.so_reuseport", 0)])
        self.variables = {"WEIR_SERVER": f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"}
        self._server.start()

    def close(self) -> None:
        self._server.stop(None).wait()
        for gate in self._gates.values():
            gate.set()
        self._broker.close()

    def hold(self, method: str) -> threading.Event:
        """Keeps the further requests of a method from the broker, until the event is set."""
        self._gates[method] = threading.Event()
        return self._gates[method]

    def ack_id(self, value: str) -> str:
        """Returns the id of the first delivery of a value."""
        delivered = (got for _, response in self.answered["Receive"] for got in response.messages)
        return next(got.ack_id for got in delivered if got.message.value == value.encode())

    def has_start_of(self, value: str) -> bool:
        starts = (request for request, _ in self.answered["ExtendIds"] if not request.unstarted)
        return any(self.ack_id(value) in request.ack_ids for request in starts)

    def _advertise(self, _: object, metadata: v1.GetMetadataResponse) -> None:
        for broker in metadata.brokers:
            broker.client_address = self.variables["WEIR_SERVER"]

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        # On the wire, a single message is a short stream.
        return grpc.stream_stream_rpc_method_handler(partial(self._forward, details.method))

    def _forward(self, path: str, incoming: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        method = descriptor_pool.Default().FindMethodByName(path[1:].replace("/", "."))
        self.calls[method.name].append(context)
        if check := self.on_call.get(method.name):
            check(context)

        passed: list[Any] = []
        metadata = [pair for pair in context.invocation_metadata() if pair[0].startswith("weir-")]
        metadata.append(("authorization", f"Bearer {self._token}"))
        call = self._broker.stream_stream(path)(self._pass_on(method, incoming, passed), metadata=metadata)
        if not context.add_callback(call.cancel):
            call.cancel()

        try:
            context.send_initial_metadata(call.initial_metadata() or ())
            for encoded in call:
                response = message_factory.GetMessageClass(method.output_type).FromString(encoded)
                if change := self.on_response.get(method.name):
                    change(passed[-1], response)
                self.answered[method.name].append((passed[-1], response))
                yield response.SerializeToString()
        except grpc.RpcError:
            context.set_trailing_metadata(call.trailing_metadata() or ())
            context.abort(call.code(), call.details())

    def _pass_on(self, method: Any, incoming: Iterator[bytes], passed: list[Any]) -> Iterator[bytes]:
        """Records requests as they arrive, also while they are held."""
        arrived: queue.SimpleQueue[Any] = queue.SimpleQueue()

        def record() -> None:
            with contextlib.suppress(grpc.RpcError):
                for encoded in incoming:
                    request = message_factory.GetMessageClass(method.input_type).FromString(encoded)
                    self.requests[method.name].append(request)
                    arrived.put(request)
            arrived.put(None)

        threading.Thread(target=record, daemon=True).start()
        while (request := arrived.get()) is not None:
            if gate := self._gates.get(method.name):
                gate.wait()
            passed.append(request)
            yield request.SerializeToString()
