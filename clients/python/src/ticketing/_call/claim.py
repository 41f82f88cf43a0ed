"""The claim of an acquire: a random secret that all its attempts share, and the count of those that may hold the key.

The server stores the claim with the grant. So a later attempt replaces a grant that the client never received, and a
withdrawal ends that grant without knowing its token. ``remote.py`` creates one claim for each call, and the session
updates its counters as it sends attempts and reads their replies.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from .._connection import wire


class Claim:
    """Identifies one acquire across its attempts. The callback ``withdraw`` starts a withdrawal in the background."""

    #: True if the server stores the claim, and so can replace, renew and release by it. An old server, of protocol
    #: level 1, does not. An attempt there uses a subclass, in _level1.py, for which this is False.
    is_stored = True

    #: True if a release or withdrawal that gets no reply in 5 s is retried in the background, by backlog.py.
    has_backlog = False

    def __init__(self, key: bytes, withdraw: Callable[[Claim], None]) -> None:
        self.key = key
        #: The bytes come from the operating system, so a forked child never repeats a claim of its parent. Do not log
        #: them.
        self.secret = os.urandom(wire.CLAIM_BYTES)
        #: The number of the latest attempt, from 1.
        self.attempt = 0
        #: The number of attempts that may hold the key: they were sent, and no reply has refused them.
        self.open_attempts = 0
        #: The number of unrefused attempts at servers of level 1. They are not in ``open_attempts``, because they were
        #: sent without the claim, and so cannot be withdrawn.
        self.stray_attempts = 0
        #: True once the call has ended without a ticket.
        self.is_unwanted = False
        #: True from the start of a withdrawal until its reply. That withdrawal also ends any grant that arrives
        #: meanwhile.
        self.is_withdrawing = False
        self._withdraw = withdraw

    def refused(self) -> None:
        """Notes that one attempt was refused, so it holds nothing and never will."""
        self.open_attempts -= 1

    def withdraw_if_open(self) -> None:
        """Notes that the call has ended without a ticket, and withdraws the claim if an attempt may hold the key."""
        self.is_unwanted = True
        if self.open_attempts and not self.is_withdrawing:
            self.is_withdrawing = True
            self._withdraw(self)

    def grant_unused(self, token: int) -> None:
        """Handles a grant that no caller received. If the call has ended, the claim is withdrawn. Otherwise the call's
        next attempt replaces the grant, or the call withdraws it when it fails. Only the subclass for level 1 needs
        ``token``."""
        if self.is_unwanted:
            self.withdraw_if_open()
