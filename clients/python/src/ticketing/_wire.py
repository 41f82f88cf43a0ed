"""The frames and the handshake as bytes, see docs/reference/PROTOCOL.md. No I/O."""

from __future__ import annotations

import base64
import hashlib
from typing import NamedTuple

KEY_BYTES_MAX = 128
LEASE_SECONDS_MAX = 250
WAIT_SECONDS_MAX = 255
FRAME_BYTES_MAX = 192
HANDSHAKE_LINE_BYTES_MAX = 256

_CHALLENGE = b"SHA-256 "
_NONCE_BYTES = 8

# The length of each reply's header, without the op.
_HEADER_BYTES = {
    ord("A"): 16,
    ord("T"): 8,
    ord("B"): 8,
    ord("R"): 8,
    ord("N"): 8,
    ord("M"): 0,
    ord("L"): 0,
    ord("E"): 0,
}


class MalformedFrame(Exception):
    """The server does not speak the protocol."""


class Reply(NamedTuple):
    """A frame from a server."""

    op: str
    #: The first number of the header: a token, or an owner if there is no token.
    number: int
    #: The owner in an ``A``.
    owner: int
    #: A key, an address or a reason.
    body: bytes


def encode_acquire(wait_s: int, lease_s: int, owner: int, key: bytes) -> bytes:
    return b"A" + bytes((wait_s, lease_s)) + owner.to_bytes(8, "big") + key + b"\n"


def encode_release(token: int, key: bytes) -> bytes:
    return b"R" + token.to_bytes(8, "big") + key + b"\n"


def decode(buffer: bytearray, start: int) -> tuple[Reply | None, int]:
    """Decodes one reply from ``start`` on. Returns it, or None if bytes are missing, and where the
    rest begins."""
    size = len(buffer)
    while start < size and buffer[start] == 0x0A:
        start += 1
    if start == size:
        return None, start
    op = buffer[start]
    header_bytes = _HEADER_BYTES.get(op)
    if header_bytes is None:
        raise MalformedFrame(f"unknown frame {op:#04x}")
    body = start + 1 + header_bytes
    # The header may contain newlines, so the search begins behind it.
    end = buffer.find(b"\n", body, start + FRAME_BYTES_MAX + 1)
    if end < 0:
        if size > start + FRAME_BYTES_MAX:
            raise MalformedFrame("a frame is too long")
        return None, start
    number = int.from_bytes(buffer[start + 1 : start + 9], "big") if header_bytes else 0
    owner = int.from_bytes(buffer[start + 9 : body], "big") if header_bytes == 16 else 0
    return Reply(chr(op), number, owner, bytes(buffer[body:end])), end + 1


def nonce(line: bytes) -> bytes | None:
    """Returns the nonce in the server's challenge, a line without its newline."""
    text = line[len(_CHALLENGE) :]
    is_challenge = line.startswith(_CHALLENGE) and len(text) == _NONCE_BYTES
    return text if is_challenge else None


def proof(auth_token: bytes, challenge: bytes) -> bytes:
    """Returns the line that proves the auth token."""
    digest = hashlib.sha256(auth_token + challenge).digest()
    return base64.urlsafe_b64encode(digest).rstrip(b"=") + b"\n"


def is_unknown_reason(reason: bytes) -> bool:
    """Returns whether this can be a reason that only newer servers know."""
    return 0 < len(reason) < FRAME_BYTES_MAX and all(0x20 <= byte <= 0x7E for byte in reason)
