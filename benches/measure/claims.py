"""A session that acquires with claims and labels, for tables that are filled by hand."""

import struct
from collections.abc import Callable

from .ticketing import FIXED_BYTES, WINDOW, Session

LABEL_BYTES = 64

FIXED_BYTES.update({b"H": 1, b"g": 20, b"b": 9, b"k": 12})


class ClaimingSession(Session):
    """A session at level 2. Key n has the claim n + 1, and a label of its own."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.socket.sendall(b"R" + bytes(8) + b"\0level2\n")
        assert self.answer() == b"H"

    def exchange(self, keys: range, frame: Callable[[int], bytes], expected: bytes) -> None:
        for first in range(0, len(keys), WINDOW):
            window = keys[first : first + WINDOW]
            self.socket.sendall(b"".join(map(frame, window)))
            assert all(self.answer() == expected for _ in window)

    def claim(self, keys: range) -> None:
        def frame(key: int) -> bytes:
            head = struct.pack(">cBBQH8xQI", b"a", 0, 250, key, 1, key + 1, 1)
            return b"%s%0*d %0*d\n" % (head, self.key_bytes, key, LABEL_BYTES, key)

        self.exchange(keys, frame, b"g")
