"""Encodes requests and decodes replies, without any I/O. docs/reference/PROTOCOL.md specifies the bytes.

A *frame* is one letter (its *op*), a binary header whose size the op fixes, a body and a newline. *Attributes* are
frames with the op ``+``, which add a name and a value to the next frame. A request's ``owner`` is an id that its reply
echoes. A ``claim`` is the random secret that identifies one acquire across its attempts, and a ``limit`` is the maximum
number of holders that the acquire accepts.

The replies, with the fields of their headers, which become ``Reply.numbers``::

    g  a grant: token, owner, waited_ms        R  released: token
    T  a timeout: owner                        N  not current: token
    b  a refusal: owner, cause                 H  the level on offer: level
    k  renewed: owner, lease_ms                L  an announcement of the leader
    d  withdrawn: owner, released              M  a redirect to the leader
    h  the holders: owner, version, count      E  an error, which ends the session
    e  one of those holders: token             A  a grant at level 1: token, owner
    U  a step: owner, recorded, durable        B  busy, at level 1: owner
    S  a sticky grant: owner, token, left_ms, durable
"""

from __future__ import annotations

import base64
import dataclasses
import enum
import hashlib
import struct
from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

KEY_BYTES_MAX = 128
LEASE_SECONDS_MAX = 250
WAIT_SECONDS_MAX = 255
FRAME_BYTES_MAX = 192
LONG_FRAME_BYTES_MAX = 512
HANDSHAKE_LINE_BYTES_MAX = 256
LABEL_BYTES_MAX = 128
HOLDERS_MAX = 1024
CLAIM_BYTES = 16
HOLDER_BYTES_MAX = 64
STICKY_SECONDS_MAX = 366 * 86_400
ATTRIBUTES_BYTES_MAX = 1024

#: The last second of the year 9999.
TIME_MAX = 253_402_300_799

#: The protocol level that this client speaks. A server that offers less is treated as one of level 1.
LEVEL = 4

#: The names and values that accompany a frame. A flag has the empty value.
Attributes = Mapping[str, str]

#: Asks for the attributes of the reply.
DETAILS: Attributes = {"details": ""}

#: A lease without an end: as the seconds of a request, and as the milliseconds left in a reply.
FOREVER = 2**32 - 1
NO_END = 2**64 - 1

#: The special token of a sticky command that acquires by name, or looks a token up.
BY_NAME_TOKEN = 2**64 - 1

#: A release of token 0 with this key asks for the server's level.
HELLO_KEY = b"\0level2"

#: Shows the server that a client with a queued acquire is alive.
PING = b"p\n"

#: An empty line, which every server ignores.
KEEP_ALIVE = b"\n"

_CHALLENGE = b"SHA-256 "
_NONCE_BYTES = 8

# The header of each reply, in the notation of `struct`. Short frames are those of level 1.
_SHORT_FRAMES = {"A": "QQ", "T": "Q", "B": "Q", "R": "Q", "N": "Q", "M": "", "L": "", "E": ""}
_LONG_FRAMES = {"H": "B", "g": "QQI", "b": "QB", "k": "QI", "d": "QB", "h": "QQH", "e": "Q", "S": "QQQB", "U": "QBB"}
_LONG_FRAMES["+"] = ""

# The header of each reply, and the maximum length of its frame.
_LAYOUTS = {
    ord(op): (struct.Struct(f">{fields}"), bytes_max)
    for headers, bytes_max in ((_SHORT_FRAMES, FRAME_BYTES_MAX), (_LONG_FRAMES, LONG_FRAME_BYTES_MAX))
    for op, fields in headers.items()
}


class Cause(enum.IntEnum):
    """The reason for a refusal."""

    #: No frame has this value. It stands for "busy" from a server of level 1, which gives no cause.
    UNKNOWN = 0
    LIMIT = 1
    QUARANTINE = 2
    DISK_FULL = 3
    FORBIDDEN = 4
    REPEATED = 5
    SUPERSEDED = 6
    ENDED = 7
    SILENT = 8
    HELD_BY_NAME = 9
    STICKY_LIMIT = 10


class Step(enum.IntEnum):
    """A step of a run."""

    BEGIN = 1
    BEGIN_AT_MOST_ONCE = 2
    FINISH = 3


class Command(NamedTuple):
    """A request about a sticky lock, which belongs to a holder name, or about a run of a job. Its ``op`` is one of:

    - ``s``: extends or looks up the name's grant, or *converts* an ordinary grant into a sticky one.
    - ``x``: releases the name's grant.
    - ``u``: a step of a run."""

    op: str
    key: bytes
    #: The holder's name, or the run's id.
    name: bytes
    #: The lease of the sticky grant, or the lifetime of the run's record.
    seconds: int = 0
    #: None leaves the label as it is.
    label: bytes | None = None
    token: int = 0
    claim: bytes = bytes(CLAIM_BYTES)
    step: Step = Step.BEGIN
    attributes: Attributes = MappingProxyType({})

    def as_acquire(self, limit: int) -> Command:
        """Turns an extension into an acquire by name, which the server refuses unless the name's grant satisfies
        ``limit``. The limit travels in the claim's field."""
        return self._replace(token=BY_NAME_TOKEN, claim=limit.to_bytes(CLAIM_BYTES, "big"))

    def encode(self, owner: int) -> bytes:
        """Returns the frame: the op, the step (only ``u``), the seconds, owner, token and claim, and then the body. A
        release (``x``) has no seconds and no claim."""
        header = struct.pack(">QQ", owner, self.token)
        if self.op != "x":
            header = struct.pack(">I", self.seconds) + header + self.claim
        body = self.key + b" " + self.name + (b"" if self.label is None else b" " + self.label)
        return self.op.encode() + (bytes([self.step]) if self.op == "u" else b"") + header + body + b"\n"


class MalformedFrame(Exception):
    """The server does not speak the protocol."""


@dataclasses.dataclass
class Reply:
    """A frame from a server."""

    op: str
    #: The fields of the header.
    numbers: tuple[int, ...]
    #: A key, an address or a reason.
    body: bytes
    #: For a list of holders: the token and label of each.
    holders: tuple[tuple[int, str], ...] = ()
    attributes: Attributes = dataclasses.field(default_factory=dict)


def number(attributes: Attributes, name: str) -> int | None:
    """Returns the value of an attribute, or None if it is missing or not a number."""
    value = attributes.get(name, "")
    return int(value) if value.isdecimal() else None


def look_up(key: bytes, name: bytes) -> Command:
    """Returns the command that asks for the token of a name's grant. The special token and claim select that form."""
    return Command("s", key, name, seconds=1, token=BY_NAME_TOKEN, claim=b"\xff" * CLAIM_BYTES)


def encode_attributes(attributes: Attributes) -> bytes:
    frames = (f"+{name} {value}\n" if value else f"+{name}\n" for name, value in attributes.items())
    return "".join(frames).encode()


def encode_release(token: int, key: bytes) -> bytes:
    return b"R" + token.to_bytes(8, "big") + key + b"\n"


def encode_claimed(
    wait_s: int,
    lease_s: int,
    owner: int,
    limit: int,
    claim: bytes,
    attempt: int,
    key: bytes,
    label: bytes,
    holder: bytes = b"",
) -> bytes:
    """Encodes an acquire request, which is number ``attempt`` under its claim. With ``holder`` it asks for the ordinary
    grant that a sticky acquire of that name then converts."""
    header = struct.pack(">BBQH16sI", wait_s, lease_s, owner, limit, claim, attempt)
    frame = b"n" + header + key + b" " + holder if holder else b"a" + header + key
    return frame + b" " + label + b"\n" if label else frame + b"\n"


def encode_renew(lease_s: int, owner: int, token: int, claim: bytes, key: bytes) -> bytes:
    return b"r" + struct.pack(">BQQ16s", lease_s, owner, token, claim) + key + b"\n"


def encode_withdraw(owner: int, token: int, claim: bytes, key: bytes) -> bytes:
    return b"w" + struct.pack(">QQ16s", owner, token, claim) + key + b"\n"


def encode_watch(wait_s: int, owner: int, version: int, key: bytes) -> bytes:
    return b"o" + struct.pack(">BQQ", wait_s, owner, version) + key + b"\n"


def decode(buffer: bytearray, start: int) -> tuple[Reply | None, int]:
    """Decodes one reply from ``start`` on, with its attributes and any list of holders. Returns the reply, or None if
    it is incomplete, and the offset at which to continue."""
    # Skip keep-alives.
    while start < len(buffer) and buffer[start] == 0x0A:
        start += 1
    reply, end = _decode_frame(buffer, start)
    attributes = {}
    while reply is not None and reply.op == "+":
        if end - start > ATTRIBUTES_BYTES_MAX:
            raise MalformedFrame("the attributes are too long")
        name, _, value = reply.body.decode(errors="replace").partition(" ")
        attributes[name] = value
        reply, end = _decode_frame(buffer, end)
    if reply is None:
        return None, start
    if attributes:
        reply.attributes = attributes
    if not _is_valid(reply):
        raise MalformedFrame(f"an invalid frame {reply.op}")
    if reply.op != "h":
        return reply, end
    # A list of holders continues with one frame for each. Its third field is their count.
    holders = []
    for _ in range(reply.numbers[2]):
        entry, end = _decode_frame(buffer, end)
        if entry is None:
            return None, start
        if entry.op != "e":
            raise MalformedFrame("a list of holders is incomplete")
        holders.append((entry.numbers[0], entry.body.decode(errors="replace")))
    reply.holders = tuple(holders)
    return reply, end


def _decode_frame(buffer: bytearray, start: int) -> tuple[Reply | None, int]:
    """Like :func:`decode`, for exactly one frame."""
    if start == len(buffer):
        return None, start
    op = buffer[start]
    if op not in _LAYOUTS:
        raise MalformedFrame(f"unknown frame {op:#04x}")
    header, bytes_max = _LAYOUTS[op]
    body = start + 1 + header.size
    # The header may contain newlines, so the search begins behind it.
    end = buffer.find(b"\n", body, start + bytes_max + 1)
    if end < 0:
        if len(buffer) > start + bytes_max:
            raise MalformedFrame("a frame is too long")
        return None, start
    return Reply(chr(op), header.unpack_from(buffer, start + 1), bytes(buffer[body:end])), end + 1


def _is_valid(reply: Reply) -> bool:
    """Checks the ranges of a reply's fields: a level or a grant's token is above 0, a refusal has a known cause, and a
    list of holders is within its maximum. A holder's entry is invalid outside its list."""
    if reply.op in "Hg":
        return reply.numbers[0] > 0
    if reply.op == "b":
        return Cause.LIMIT <= reply.numbers[1] <= Cause.STICKY_LIMIT
    if reply.op == "h":
        return reply.numbers[2] <= HOLDERS_MAX
    return reply.op != "e"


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
