"""The settings of a client: their checks, and the environment variables of the command line."""

from __future__ import annotations

import os
import ssl
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TypedDict

from .._connection import wire as _wire

#: The maximum number of configured addresses.
ADDRESSES_MAX = 16

#: The addresses of ``ticketing dev``.
DEV_ADDRESSES = "127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227"

_BOOLEANS = {"true": True, "1": True, "yes": True, "false": False, "0": False, "no": False}


class Settings(TypedDict):
    """The arguments of a client."""

    addresses: list[str]
    auth_token: bytes
    tls: ssl.SSLContext | None
    follow_leader: bool


def check(
    addresses: Iterable[str], auth_token: str | bytes, tls: ssl.SSLContext | None, follow_leader: bool
) -> Settings:
    """Checks the arguments in the caller's thread, where an exception reaches the caller."""
    if isinstance(addresses, str):
        raise ValueError(f"addresses must be a list, such as [{addresses!r}]")  # noqa: TRY004
    distinct = list(dict.fromkeys(addresses))
    if not 1 <= len(distinct) <= ADDRESSES_MAX:
        raise ValueError(f"1 to {ADDRESSES_MAX} addresses are needed")
    for address in distinct:
        split(address)
    if not isinstance(auth_token, (str, bytes, bytearray)):
        raise TypeError(f"auth_token must be str or bytes, not {type(auth_token).__name__}")
    if not isinstance(tls, (ssl.SSLContext, bool, type(None))):
        raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
    secret = auth_token.encode() if isinstance(auth_token, str) else bytes(auth_token)
    return Settings(addresses=distinct, auth_token=secret, tls=tls or None, follow_leader=follow_leader)


def split(address: str) -> tuple[str, int]:
    """Returns the host and the port."""
    if not is_address(address):
        raise ValueError(f"not an address of the form host:port: {address!r}")
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def is_address(address: str) -> bool:
    host, _, port = address.rpartition(":")
    is_port = port.isdecimal() and 0 < int(port) < 65536
    return is_port and bool(host) and "/" not in host and len(address) < _wire.FRAME_BYTES_MAX


def from_environment(environ: Mapping[str, str] | None) -> Settings:
    """Reads the variables that the command line reads. An empty variable counts as not set."""
    environ = os.environ if environ is None else environ
    addresses = [address.strip() for address in (environ.get("TICKETING_ADDRS") or DEV_ADDRESSES).split(",")]
    if not all(map(is_address, addresses)):
        raise ValueError(f"TICKETING_ADDRS is {environ['TICKETING_ADDRS']!r}: an address is host:port")
    follow = environ.get("TICKETING_FOLLOW") or "false"
    if follow not in _BOOLEANS:
        raise ValueError(f"TICKETING_FOLLOW is {follow!r}: it must be true or false")
    return check(addresses, _auth_token(environ), _tls(environ.get("TICKETING_CA")), _BOOLEANS[follow])


def _auth_token(environ: Mapping[str, str]) -> bytes:
    token, path = environ.get("TICKETING_AUTH_TOKEN", ""), environ.get("TICKETING_AUTH_TOKEN_FILE")
    if not path:
        return os.fsencode(token)
    if token:
        raise ValueError("TICKETING_AUTH_TOKEN and TICKETING_AUTH_TOKEN_FILE are both set: give one of them")
    try:
        lines = Path(path).read_bytes().split(b"\n")
    except OSError as error:
        raise ValueError(f"TICKETING_AUTH_TOKEN_FILE is {path!r}: {error.strerror}") from error
    first = next(filter(None, (line.removesuffix(b"\r") for line in lines)), None)
    if first is None:
        raise ValueError(f"TICKETING_AUTH_TOKEN_FILE is {path!r}: the file has no token")
    return first


def _tls(path: str | None) -> ssl.SSLContext | None:
    try:
        return ssl.create_default_context(cafile=path) if path else None
    except OSError as error:
        raise ValueError(f"TICKETING_CA is {path!r}: {error}") from error
