"""Two functions for programs that call the generated stubs of `weir.v1` themselves."""

from __future__ import annotations

import json
import time
from collections.abc import Generator
from typing import Any

import grpc

from . import v1
from ._channel import MESSAGE_BYTES_MAX, ReloadingChannel
from ._settings import Endpoint, FilePath, find_ca, find_name, find_servers, find_token

_RETRY = {
    "maxAttempts": 5,
    "initialBackoff": "0.2s",
    "maxBackoff": "5s",
    "backoffMultiplier": 3,
    "retryableStatusCodes": ["UNAVAILABLE"],
}
_METHODS = [
    {"name": [{}], "retryPolicy": _RETRY},
    # With grpcio 1.76, a stream whose last retry fails may never end. `receive` reopens this one.
    {"name": [{"service": "weir.v1.Subscriber", "method": "Receive"}]},
]
_OPTIONS = [
    ("grpc.service_config", json.dumps({"methodConfig": _METHODS})),
    ("grpc.per_rpc_retry_buffer_size", MESSAGE_BYTES_MAX),
]


def channel(
    address: str | None = None, ca_file: FilePath | None = None, token_file: FilePath | None = None
) -> grpc.Channel:
    """Returns a channel to one broker or Service. It retries UNAVAILABLE for about seven seconds.

    The defaults are the first address in WEIR_SERVER, WEIR_CA_FILE and WEIR_TOKEN_FILE, and then
    the files in a pod's volume. With either file, or with https://, the channel uses TLS. Both
    files are read for each call, so they can be replaced.
    """
    address = address or find_servers(None).split(",")[0]
    ca = find_ca(ca_file)
    token = find_token(token_file)
    target = address.removeprefix("https://").removeprefix("http://")
    uses_tls = bool(ca or token or address.startswith("https://"))
    return ReloadingChannel(Endpoint(target, uses_tls, ca, token), find_name(None), _OPTIONS)


def _started(
    subscriber: v1.SubscriberStub, subscription: str, response: v1.ReceiveResponse
) -> Generator[v1.ReceivedMessage, None, bool]:
    """Yields the messages of a response once the broker has confirmed their start.

    Returns False if it could not confirm one, so that later ones would overtake it.
    """
    if not response.ack_deadline_ms:  # the broker counts every message as started
        yield from response.messages
        return True
    for got in response.messages:
        start = v1.ExtendIdsRequest(
            subscription=subscription, ack_ids=[got.ack_id], deadline_ms=response.ack_deadline_ms
        )
        failures = subscriber.ExtendIds(start).failures
        if not failures:
            yield got
        elif failures[0].error.reason != "ACK_ID_EXPIRED":
            return False
    return True


def receive(
    subscriber: v1.SubscriberStub, subscription: str, **fields: Any
) -> Generator[v1.ReceivedMessage, None, None]:
    """Yields the messages of a subscription from a SubscriberStub, without an end.

    `fields` are those of ReceiveRequest. The stream is reopened after UNAVAILABLE, and when its
    token has expired. Other errors are raised as grpc.RpcError.

    The deadline of a message runs from when it is yielded. A prefetched message that was never
    yielded does not count as a failed delivery. This takes one call for each message, which
    `confirms_starts=False` saves.
    """
    fields.setdefault("confirms_starts", True)
    request = v1.ReceiveRequest(subscription=subscription, **fields)
    while True:
        stream = subscriber.Receive(request)
        was_accepted = False
        try:
            for response in stream:
                was_accepted = True
                if not (yield from _started(subscriber, subscription, response)):
                    break
        except grpc.RpcError as error:
            has_expired = was_accepted and error.code() == grpc.StatusCode.UNAUTHENTICATED
            if error.code() != grpc.StatusCode.UNAVAILABLE and not has_expired:
                raise
        finally:
            stream.cancel()
        time.sleep(0.2)
