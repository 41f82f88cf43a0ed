"""The speed of ordinary locks while all sticky grants are taken."""

import statistics
import struct

from . import report
from .level2 import ClaimingSession
from .ticketing import FIXED_BYTES, Cluster

STICKY_MAX = 16_384
ROUNDS = 12

# Long enough to include a snapshot, which the sticky grants make larger.
SECONDS = 3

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


def run() -> None:
    keys, ratios = range(STICKY_MAX + 1), []
    with Cluster() as cluster:
        leader = cluster.settle()
        session = ClaimingSession(cluster.ports[leader])

        def rate(held: int) -> float:
            cluster.await_all("sticky_grants", held)
            return float(cluster.bench(f"--seconds={SECONDS}")["operations_per_second"])

        for _ in range(ROUNDS):
            without = rate(0)
            fill(session, keys)
            ratios.append(rate(STICKY_MAX) / without)
            empty(session, keys)
    row = ["rate with 16,384 sticky locks, relative to none", min(ratios), statistics.median(ratios), max(ratios)]
    report.table("sticky", ["", "lowest", "median", "highest"], [row])
