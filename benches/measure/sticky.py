"""The speed of ordinary locks while all sticky grants are taken."""

import statistics
import struct

from . import paired, report
from .claims import ClaimingSession
from .ticketing import FIXED_BYTES, Cluster

STICKY_MAX = 16_384

FIXED_BYTES.update({b"S": 25, b"d": 9})


def fill(session: ClaimingSession, keys: range) -> None:
    """Converts a short grant of each key, and checks that one more is refused."""
    # The short grants get consecutive tokens, so the first one tells the others.
    session.socket.sendall(struct.pack(">cBBQ", b"A", 0, 1, 0) + b"first\n")
    assert session.input.read(1) == b"A"
    first = struct.unpack(">QQ", session.input.read(16))[0]
    session.input.readline()
    session.claim(keys)

    def convert(key: int) -> bytes:
        head = struct.pack(">cIQQ8xQ", b"s", 86_400, key, first + 1 + key, key + 1)
        return b"%s%0*d host\n" % (head, session.key_bytes, key)

    session.exchange(keys[:-1], convert, b"S")
    session.exchange(keys[-1:], convert, b"b")


def empty(session: ClaimingSession, keys: range) -> None:
    def by_name(key: int) -> bytes:
        return b"%s%0*d host\n" % (struct.pack(">cQQ", b"x", key, 0), session.key_bytes, key)

    def by_claim(key: int) -> bytes:
        return b"%s%0*d\n" % (struct.pack(">cQQ8xQ", b"w", key, 0, key + 1), session.key_bytes, key)

    session.exchange(keys[:-1], by_name, b"d")
    session.exchange(keys[-1:], by_claim, b"d")


def block() -> float:
    """Two new clusters hold the sticky locks in turn, so a difference between the clusters cancels."""
    keys, ratios = range(STICKY_MAX + 1), []
    with Cluster() as one, Cluster() as other:
        for full, plain in (one, other), (other, one):
            plain.settle()
            session = ClaimingSession(full.ports[full.settle()])
            fill(session, keys)
            full.await_all("sticky_grants", STICKY_MAX)
            plain.await_all("sticky_grants", 0)
            ratios.append(paired.relative_rate(full, plain))
            empty(session, keys)
    return statistics.geometric_mean(ratios)


def run() -> None:
    ratio = paired.summary([block() for _ in range(paired.BLOCKS)])
    report.table("sticky", ["", "relative rate"], [[f"with {STICKY_MAX:,} sticky locks, against none", ratio]])
