"""Where a client finds its brokers, its CA, its identity and its name."""

from __future__ import annotations

import ipaddress
import logging
import os
import re
import socket
import ssl
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Union

FilePath = Union[str, "os.PathLike[str]"]

POD_VOLUME = Path("/var/run/secrets/weir.dev")
_ADDRESS = re.compile(r"(?:(https?)://)?((\[[0-9A-Fa-f:.]+\]|[\w.-]+):([0-9]{1,5}))")
# A consumer adds a suffix, and may have 255 characters.
_NAME_LENGTH_MAX = 200

log = logging.getLogger("weir")


class ReloadedFile(ABC):
    """A file that is read at each use. While it cannot be used, its last content stays in use."""

    variable: str

    def __init__(self, path: FilePath) -> None:
        self._path = Path(path)
        self._content = ""
        self._has_warned = False

    @abstractmethod
    def _parse(self, text: str) -> str:
        """Returns what the client uses of the file. Raises ValueError or OSError."""

    def read(self) -> str:
        """Raises ValueError if the file has never been usable."""
        try:
            text = self._path.read_text(encoding="utf-8")
            if not text.strip():
                raise ValueError("the file is empty")
            content = self._parse(text)
        except (OSError, ValueError) as error:
            problem = f"cannot use {self._path}: {error}; check {self.variable}"
            if not self._content:
                raise ValueError(problem) from error
            if not self._has_warned:
                log.warning("%s; its previous content stays in use", problem)
            self._has_warned = True
            return self._content
        self._content = content
        self._has_warned = False
        return content


class _CaFile(ReloadedFile):
    variable = "WEIR_CA_FILE"

    def _parse(self, text: str) -> str:
        # Comments of a bundle may have any characters, and `cadata` only ASCII.
        pem = text.encode("ascii", "ignore").decode() + "\n"
        if pem != self._content:
            try:
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem)
            except ssl.SSLError as error:
                raise ValueError("no valid certificate in PEM format") from error
        return pem


class _CertificateFiles(ReloadedFile):
    """A certificate and its key in one PEM text, so that a half-replaced pair is not used."""

    variable = "WEIR_CERT_FILE and WEIR_KEY_FILE"

    def __init__(self, chain: FilePath, key: FilePath) -> None:
        super().__init__(chain)
        self._key = Path(key)

    def _parse(self, text: str) -> str:
        pem = f"{text}\n{self._key.read_text(encoding='utf-8')}\n"
        if pem != self._content:
            try:
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(self._path, self._key, password="")
            except ssl.SSLError as error:
                raise ValueError("no certificate with a matching, unencrypted key in PEM format") from error
        return pem


class _TokenFile(ReloadedFile):
    variable = "WEIR_TOKEN_FILE"

    def _parse(self, text: str) -> str:
        token = text.strip()
        if not (token.isascii() and token.isprintable()):
            raise ValueError("the token is not a single line of text")
        return token


class PasswordFile(ReloadedFile):
    variable = "WEIR_PASSWORD_FILE"

    def __init__(self, user: str, path: FilePath) -> None:
        super().__init__(path)
        self.user = user

    def _parse(self, text: str) -> str:
        return text.rstrip("\r\n")


def _find(given: FilePath | None, variable: str, name: str) -> FilePath | None:
    mounted = POD_VOLUME / name
    return given or os.environ.get(variable) or (mounted if os.path.exists(mounted) else None)


def find_ca(given: FilePath | None) -> ReloadedFile | None:
    path = _find(given, "WEIR_CA_FILE", "ca.crt")
    return _CaFile(path) if path else None


def find_token(given: FilePath | None) -> ReloadedFile | None:
    path = _find(given, "WEIR_TOKEN_FILE", "token")
    return _TokenFile(path) if path else None


def find_name(given: str | None) -> str:
    name = given or os.environ.get("WEIR_CLIENT_NAME") or socket.gethostname()
    return re.sub(r"[^ -~]", "_", name)[:_NAME_LENGTH_MAX].strip()  # metadata is printable ASCII


def find_zone() -> str:
    zone = os.environ.get("WEIR_ZONE", "")
    if re.search(r"[^ -~]", zone):
        raise ValueError("the zone must be printable ASCII; check WEIR_ZONE")
    return zone


def find_servers(given: str | None) -> str:
    return given or os.environ.get("WEIR_SERVER") or "127.0.0.1:7420"


class Identity(NamedTuple):
    """Who a client is. Each field has a variable, whose name is WEIR_ and the field in upper case."""

    token_file: FilePath | None
    user: str | None
    password_file: FilePath | None
    cert_file: FilePath | None
    key_file: FilePath | None

    def or_environment(self) -> Identity:
        """An identity comes from one place, because a token from another would replace it."""
        if any(self):
            return self

        token, user, password, certificate, key = (os.environ.get(f"WEIR_{field.upper()}") for field in self._fields)
        # A secret without its owner asks for no identity.
        return Identity(token, user, user and password, certificate, certificate and key)

    def credential(self) -> ReloadedFile | None:
        if self.token_file or not any(self):
            return find_token(self.token_file)
        if self.user and self.password_file:
            return PasswordFile(self.user, self.password_file)
        if self.user or self.password_file:
            raise ValueError("set both WEIR_USER and WEIR_PASSWORD_FILE, or both `user` and `password_file`")
        return None

    def certificate(self) -> ReloadedFile | None:
        if self.cert_file and self.key_file:
            return _CertificateFiles(self.cert_file, self.key_file)
        if (self.cert_file or self.key_file) and not self.token_file:
            raise ValueError("set both WEIR_CERT_FILE and WEIR_KEY_FILE, or both `cert_file` and `key_file`")
        return None


@dataclass(frozen=True)
class Endpoint:
    """One address, and the security of its connections."""

    target: str
    uses_tls: bool
    ca: ReloadedFile | None
    credential: ReloadedFile | None  # a token or a password
    certificate: ReloadedFile | None = None
    server_name: str | None = None


def endpoints(
    servers: str | None,
    ca_file: FilePath | None,
    identity: Identity,
    server_name: str | None,
    allow_plaintext_credentials: bool,
) -> list[Endpoint]:
    """Completes the arguments from the environment. Raises ValueError if they cannot be used."""
    ca = find_ca(ca_file)
    identity = identity.or_environment()
    credential = identity.credential()
    certificate = identity.certificate()
    for file in filter(None, (ca, credential, certificate)):
        file.read()

    server_name = server_name or os.environ.get("WEIR_TLS_SERVER_NAME")
    allow_plaintext_credentials |= os.environ.get("WEIR_ALLOW_PLAINTEXT_CREDENTIALS") == "true"

    def parse(address: str) -> Endpoint:
        if address.startswith("unix:"):
            return Endpoint(address, False, None, credential)
        parts = _ADDRESS.fullmatch(address)
        if not parts or not 1 <= int(parts[4]) <= 65535:
            raise ValueError(
                f"'{address}' is not a valid address: use host:port with a port from 1 to 65535, "
                "https://host:port, or unix:PATH"
            )
        scheme, target, host, _ = parts.groups()
        if scheme == "https" or (scheme is None and (ca or certificate)):
            return Endpoint(f"dns:///{target}", True, ca, credential, certificate, server_name)

        if credential and not (allow_plaintext_credentials or _is_loopback(host)):
            raise ValueError(
                f"refusing to send a token or a password to {target} without TLS; set WEIR_CA_FILE and omit "
                "http://, or set WEIR_ALLOW_PLAINTEXT_CREDENTIALS=true if a service mesh encrypts"
            )
        return Endpoint(f"dns:///{target}", False, None, credential, None, server_name)

    return [parse(address.strip()) for address in find_servers(servers).split(",")]


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"
