"""Proves a password with SCRAM (RFC 5802). Brokers omit SASLprep, which the usual libraries apply."""

from __future__ import annotations

import hashlib
import hmac
import queue
import secrets
import threading
from base64 import b64decode, b64encode
from collections.abc import Sequence

import grpc

from . import v1
from ._errors import Error, of_call

# Fewer would make a proof easy to crack, and more would block the caller.
_ITERATIONS = range(4_096, 16_385)


class Login:
    """The login of one connection, because a token is valid only at the broker that has issued it."""

    def __init__(self, session: v1.SessionStub, user: str, password: str) -> None:
        self.password = password
        self._session = session
        self._user = user
        self._lock = threading.Lock()
        self._authorization = ""

    def authorization(self, metadata: Sequence[tuple[str, str]], timeout: float) -> str:
        """Raises Error if the password is refused, and grpc.RpcError for other failures."""
        # Concurrent calls share one exchange, but do not queue up at a frozen broker.
        is_locked = self._lock.acquire(timeout=max(timeout, 0))
        try:
            if not self._authorization:
                self._authorization = self._sign_in(tuple(metadata), timeout)
            return self._authorization
        finally:
            if is_locked:
                self._lock.release()

    def _sign_in(self, metadata: tuple[tuple[str, str], ...], timeout: float) -> str:
        for bits in (256, 512):  # a broker does not reveal which mechanisms a user has
            try:
                return f"Bearer {self._exchange(bits, metadata, timeout)}"
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.FAILED_PRECONDITION:  # the listener does not offer SCRAM
                    return "Basic " + b64encode(f"{self._user}:{self.password}".encode()).decode()
                if error.code() != grpc.StatusCode.UNAUTHENTICATED:
                    raise
                refusal = of_call(error)
        raise refusal

    def _exchange(self, bits: int, metadata: tuple[tuple[str, str], ...], timeout: float) -> str:
        nonce = secrets.token_urlsafe(24)
        first = f"n={self._user.replace('=', '=3D').replace(',', '=2C')},r={nonce}"
        requests: queue.SimpleQueue[v1.SaslRequest | None] = queue.SimpleQueue()
        requests.put(v1.SaslRequest(mechanism=f"SCRAM-SHA-{bits}", data=f"n,,{first}".encode()))

        responses = self._session.Authenticate(iter(requests.get, None), timeout=timeout, metadata=metadata)
        try:
            proof, signature = respond(f"sha{bits}", self.password, first, next(responses).data.decode())
            requests.put(v1.SaslRequest(data=proof))
            last = next(responses)
            if not hmac.compare_digest(last.data, signature):
                raise ValueError("the broker does not know the password")
        except (ValueError, KeyError, StopIteration) as error:
            raise Error(grpc.StatusCode.UNAUTHENTICATED, "", f"the broker's SCRAM answer is invalid: {error!r}") from None
        finally:
            requests.put(None)
        return last.token


def respond(digest: str, password: str, first: str, challenge: str) -> tuple[bytes, bytes]:
    """Returns the client's final message, and the one that the server must answer."""
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    if not fields["r"].startswith(first.rpartition(",r=")[2]) or int(fields["i"]) not in _ITERATIONS:
        raise ValueError("the nonce or the number of iterations is wrong")

    final = f"c=biws,r={fields['r']}"
    transcript = f"{first},{challenge},{final}".encode()
    salted = hashlib.pbkdf2_hmac(digest, password.encode(), b64decode(fields["s"]), int(fields["i"]))

    client_key = hmac.digest(salted, b"Client Key", digest)
    client_signature = hmac.digest(hashlib.new(digest, client_key).digest(), transcript, digest)
    proof = bytes(left ^ right for left, right in zip(client_key, client_signature))

    server_signature = hmac.digest(hmac.digest(salted, b"Server Key", digest), transcript, digest)
    return f"{final},p=".encode() + b64encode(proof), b"v=" + b64encode(server_signature)
