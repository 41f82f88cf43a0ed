"""The settings of a client: its addresses and credentials, from arguments or from the command line's variables.

They are checked when the client is created. A token file or a CA file is read again after a node has refused the
credentials, so that they can be rotated without a restart.
"""

from __future__ import annotations

import contextlib
import os
import ssl
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, Union

from .._connection import wire
from . import inputs

#: The maximum number of configured addresses.
ADDRESSES_MAX = 16

#: The addresses of ``ticketing dev``.
DEV_ADDRESSES = "127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227"

#: ``ssl.VERIFY_X509_PARTIAL_CHAIN``, for which Python 3.9 has no name.
_PARTIAL_CHAIN = 0x80000

File = Union[str, "os.PathLike[str]", None]


class Credentials(NamedTuple):
    """What a dial uses."""

    auth_token: bytes
    tls: ssl.SSLContext | None

    def __repr__(self) -> str:
        # Debuggers and error trackers show local variables.
        return "Credentials(hidden)"


class Settings:
    """The arguments of a client. They are checked in the caller's thread, where an exception reaches the caller."""

    def __init__(
        self,
        addresses: Iterable[str],
        auth_token: str | bytes = b"",
        tls: ssl.SSLContext | None = None,
        follow_leader: bool | None = None,
        token_file: File = None,
        ca_file: File = None,
    ) -> None:
        self.addresses = _check_addresses(addresses)
        #: True if a single server among the addresses is an error, because it shares no locks with the others. The
        #: default list is exempt, because it is also used to reach one single server.
        self.needs_cluster = len(self.addresses) > 1 and set(self.addresses) != set(DEV_ADDRESSES.split(","))
        if not isinstance(auth_token, (str, bytes, bytearray)):
            raise TypeError(f"auth_token must be str or bytes, not {type(auth_token).__name__}")
        if not isinstance(tls, (ssl.SSLContext, bool, type(None))):
            raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
        if (auth_token and token_file) or (tls and ca_file):
            raise ValueError("token_file excludes auth_token, and ca_file excludes tls")
        # The program may change its directory before a file is read again.
        self._token_file, self._ca_file = (path and os.path.abspath(path) for path in (token_file, ca_file))
        #: The content of the CA file when it was last read again. A new TLS context is built only if that changes.
        self._ca_bytes = b""
        secret = auth_token.encode() if isinstance(auth_token, str) else bytes(auth_token)
        if token_file:
            secret = _read("token_file", token_file, _token_in)
        if ca_file:
            tls = _read("ca_file", ca_file, _authorities_in)
        self.credentials = Credentials(secret, tls or None)
        # By default, follow a leader only if TLS verifies it. Otherwise an attacker could decide where the client
        # connects.
        is_verified = tls.check_hostname if isinstance(tls, ssl.SSLContext) else bool(tls)
        self.follows_leader = is_verified if follow_leader is None else follow_leader
        #: True once a node has accepted the credentials. A later refusal may then mean that an operator is replacing
        #: them, so some requests wait for it to pass.
        self.was_accepted = False

    def reread(self) -> None:
        """Reads the token file and the CA file again. One that is unreadable or empty keeps its old value, and so does
        a pipe, which would block."""
        auth_token, tls = self.credentials
        with contextlib.suppress(OSError, ValueError):
            if self._token_file and os.path.isfile(self._token_file):
                auth_token = _token_in(self._token_file)
        with contextlib.suppress(OSError):
            if self._ca_file and os.path.isfile(self._ca_file):
                pem = Path(self._ca_file).read_bytes()
                if pem != self._ca_bytes:
                    tls, self._ca_bytes = _authorities_in(self._ca_file), pem
        self.credentials = Credentials(auth_token, tls)


def _check_addresses(addresses: Iterable[str]) -> list[str]:
    if isinstance(addresses, str):
        raise ValueError(f"addresses must be a list, such as [{addresses!r}]")  # noqa: TRY004
    distinct = list(dict.fromkeys(addresses))
    if not 1 <= len(distinct) <= ADDRESSES_MAX:
        raise ValueError(f"1 to {ADDRESSES_MAX} addresses are needed")
    for address in distinct:
        split(address)
    return distinct


def split(address: str) -> tuple[str, int]:
    """Returns the host and the port."""
    if not is_address(address):
        raise ValueError(f"not an address of the form host:port: {address!r}")
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def is_address(address: str) -> bool:
    """Returns whether the text has the form ``host:port``."""
    host, _, port = address.rpartition(":")
    is_port = port.isdecimal() and 0 < int(port) < 65536
    return is_port and bool(host) and "/" not in host and len(address) < wire.FRAME_BYTES_MAX


def from_environment(environ: Mapping[str, str] | None) -> dict[str, Any]:
    """Returns a client's arguments from the variables of the command line. An empty variable counts as not set."""
    environ = os.environ if environ is None else environ
    addresses = inputs.entries(environ.get("TICKETING_ADDRS") or DEV_ADDRESSES)
    if not addresses or not all(map(is_address, addresses)):
        raise ValueError(f"TICKETING_ADDRS is {environ['TICKETING_ADDRS']!r}: an address is host:port")
    follow = environ.get("TICKETING_FOLLOW")
    if follow and inputs.switch(follow) is None:
        raise ValueError(f"TICKETING_FOLLOW is {follow!r}: it must be true or false")
    token = inputs.token(os.fsencode(environ.get("TICKETING_AUTH_TOKEN", "")))
    if token and environ.get("TICKETING_AUTH_TOKEN_FILE"):
        raise ValueError("TICKETING_AUTH_TOKEN and TICKETING_AUTH_TOKEN_FILE are both set: give one of them")
    arguments: dict[str, Any] = {"addresses": addresses, "auth_token": token, "tls": None}
    arguments["follow_leader"] = inputs.switch(follow or "")
    for variable, file, value, read in (
        ("TICKETING_AUTH_TOKEN_FILE", "token_file", "auth_token", _token_in),
        ("TICKETING_CA", "ca_file", "tls", _authorities_in),
    ):
        if path := environ.get(variable):
            content = _read(variable, path, read)
            # Pass a regular file by its path, so that it can be read again. A pipe can be read only once, so pass its
            # content.
            arguments.update({file: path} if os.path.isfile(path) else {value: content})
    return arguments


def _read(name: str, path: str | os.PathLike[str], read: Callable[[str], Any]) -> Any:
    """Returns ``read(path)``. A failure becomes a ``ValueError`` that names the setting ``name``."""
    try:
        return read(os.fspath(path))
    except (OSError, ValueError) as error:
        raise ValueError(f"{name} is {path!r}: {getattr(error, 'strerror', None) or error}") from error


def _token_in(path: str) -> bytes:
    return inputs.first_token(Path(path).read_bytes())


def _authorities_in(path: str) -> ssl.SSLContext:
    """Returns a TLS context that trusts the certificates in a file, as the other clients do, in every version of
    Python.

    By default, versions before 3.13 refuse an intermediate without its root. Later ones refuse a CA without a key
    usage, which is what ``openssl req -x509`` makes."""
    context = _default_context(path)
    context.verify_flags = (context.verify_flags | _PARTIAL_CHAIN) & ~ssl.VERIFY_X509_STRICT.value
    return context


def _default_context(path: str) -> ssl.SSLContext:
    """Loads a CA file into a default TLS context.

    OpenSSL reads more kinds of PEM from a file than from text. So it gets the path, unless the encoding needs
    converting, as UTF-16 does. A pipe can be read only once, so it is never converted."""
    content = Path(path).read_bytes() if os.path.isfile(path) else b""
    text = inputs.decode(content) or ""
    pem = text.encode("ascii", errors="ignore").decode()
    # Pass text if decoding did more than turn CRLF into LF, as with UTF-16, a byte order mark or other line ends. Never
    # pass empty text, which would make the context trust the system's authorities.
    if pem and text.encode() != content.replace(b"\r\n", b"\n"):
        with contextlib.suppress(ssl.SSLError):
            return ssl.create_default_context(cadata=pem)
    return ssl.create_default_context(cafile=path)
