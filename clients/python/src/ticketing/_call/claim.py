"""The claim that ties the attempts of one acquire together."""

from __future__ import annotations

import os
from collections.abc import Callable

from .._connection import wire


class Claim:
    """Identifies one acquire across its attempts, so that a leader can replace or withdraw what it granted."""

    #: True if the server stores the claim, and so replaces, renews and releases by it.
    is_stored = True

    #: True if a release or withdrawal that gets no answer continues in the backlog.
    has_backlog = False

    def __init__(self, key: bytes, withdraw: Callable[[Claim], None]) -> None:
        self.key = key
        #: From the system, so a forked child never repeats a claim of its parent. It must not be logged.
        self.secret = os.urandom(wire.CLAIM_BYTES)
        self.attempt = 0
        #: The number of attempts that were sent and not refused.
        self.open_attempts = 0
        #: The same for attempts that no withdrawal reaches.
        self.stray_attempts = 0
        #: True once the call has ended without a ticket.
        self.is_unwanted = False
        #: True from the start of a withdrawal until its answer, which covers every grant that arrives meanwhile.
        self.is_withdrawing = False
        self._withdraw = withdraw

    def refused(self) -> None:
        """Notes that an attempt holds nothing, and never will."""
        self.open_attempts -= 1

    def withdraw_if_open(self) -> None:
        """Withdraws whatever may have been granted."""
        self.is_unwanted = True
        if self.open_attempts and not self.is_withdrawing:
            self.is_withdrawing = True
            self._withdraw(self)

    def grant_unused(self, token: int) -> None:
        """Handles a grant that no caller took. While the call lasts, its next attempt or its end takes care of it."""
        if self.is_unwanted:
            self.withdraw_if_open()
