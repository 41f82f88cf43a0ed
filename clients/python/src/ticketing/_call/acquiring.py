"""Turns the grants for one or more keys into a ticket, or gives all of them back.

The client calls :func:`acquire` once it has checked the arguments. The backend acquires each single key, with all its
retries. This module checks that enough of the lease is left, builds the ticket (a ``Hold``), and starts its renewals.

Several keys are acquired one after another, and the earlier ones are renewed during the wait for the next. The caller's
maximum hold applies twice: to that wait, and then again to the work. Suppose that ``max_hold`` is 60 s, the call has
key A, and key B is taken:

- If B is granted after 20 s, the work still gets its whole 60 s.
- If A reaches its maximum hold first, the call gives A back and starts over. So it cannot block A for ever.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from typing import TypeVar

from .._api.binding import Binding
from .._api.ticket import Hold
from .._errors import Error, InsufficientLease, LockLost, timed_out
from .._lease.grant import Grant, Loss
from .request import TRY_TIMEOUT, Request

AnyHold = TypeVar("AnyHold", bound=Hold)


class _HeldTooLong(Exception):
    """An earlier key has reached the maximum hold during the wait for ``key``."""

    def __init__(self, key: bytes) -> None:
        self.key = key


async def acquire(kind: type[AnyHold], binding: Binding, keys: list[bytes], request: Request) -> AnyHold:
    """Acquires the keys in their order, under one deadline. Returns a ticket of the class ``kind``."""
    while True:
        try:
            return await _acquire_keys(kind, binding, keys, request)
        except _HeldTooLong as error:
            # The earlier keys have been given back. Start over, unless the wait has expired.
            if request.is_immediate or asyncio.get_running_loop().time() >= request.deadline:
                raise timed_out(error.key) from None


async def _acquire_keys(kind: type[AnyHold], binding: Binding, keys: list[bytes], request: Request) -> AnyHold:
    """Makes one pass over the keys. If it fails or is cancelled, it gives back every grant that it has received."""
    source = binding.backend()
    grants: list[Grant] = []
    with source.acquiring():
        try:
            for key in keys:
                # Every key but the last must be renewed while the call waits for the next. Without a `plain_budget`, a
                # request for renewal cannot fall back to an unrenewed lease, so it fails at once on a server that is
                # too old to renew.
                each = request if key == keys[-1] else request._replace(renew=True, plain_budget=None)
                # If this client already holds the key, `waiting` logs a long wait, and adds a hint to a timeout.
                with binding.holdings.waiting(key, request):
                    call = _acquire_next(binding, grants, key, each) if grants else source.acquire(key, each)
                    grant = await call
                grant.limit = request.limit
                grants.append(grant)
            if request.plain_budget is not None and not grants[-1].claim.is_stored:
                # A `plain_budget` marks a block that renews only by default, and a claim that is not stored marks a
                # server that is too old to renew. So the block runs under this one lease, with that work budget, and
                # loses the lock only when the lease or the maximum hold ends.
                request = request._replace(renew=False, work_budget=request.plain_budget)
                grants[-1].start_work(budget=0, margin=0, max_hold=request.max_hold)
            hold = kind(binding, grants)
            if len(grants) > 1:
                await _refresh(hold, request)
            # The grant may have been delayed, or the process paused. The work could then not finish in time.
            if hold.remaining() <= kind._lease_needed(request):
                raise InsufficientLease("too little was left of the lease when the grant came")
            hold._deliver()
            if request.renew:
                hold._start_renewing(request)
            for grant in grants:
                grant.is_renewed = request.renew
                binding.holdings.add(grant)
            return hold
        except (Exception, asyncio.CancelledError):
            for grant in grants:
                _give_back(grant)
            raise


async def _refresh(hold: Hold, request: Request) -> None:
    """Prepares several grants for the work: removes the maximum hold of the wait, and renews leases that are short."""
    for grant in hold._grants:
        grant.lift_max_hold()
    # During the wait, renewals were shortened to end with the maximum hold, so a lease may be short now. Renew if less
    # than two thirds of it are left, when the next renewal would be due anyway. Also renew, with or without a maximum
    # hold, if less than the work budget is left.
    is_overdue = request.max_hold < math.inf and hold.remaining() < request.lease_s * 2 / 3
    if is_overdue or hold.remaining() < request.work_budget:
        # If this fails, the caller's check of the remaining lease decides.
        with contextlib.suppress(Error):
            await hold.renew()


def _give_back(grant: Grant) -> None:
    """Ends, in the background, a grant that no caller has received."""
    # Only one of these two calls has an effect. The first withdraws the *claim*, the secret under which the key was
    # acquired, and that ends the grant. An old server stores no claim, so there the second releases it by its token.
    grant.claim.withdraw_if_open()
    grant.claim.grant_unused(grant.token)


def _give_back_result(acquiring: asyncio.Future[Grant]) -> None:
    """Gives back the grant of an acquire whose task succeeded before its cancellation could take effect."""
    if not acquiring.cancelled() and acquiring.exception() is None:
        _give_back(acquiring.result())


async def _acquire_next(binding: Binding, grants: list[Grant], key: bytes, request: Request) -> Grant:
    """Acquires one more key, and renews the earlier ``grants`` meanwhile. It fails as soon as one of those is lost."""
    now = asyncio.get_running_loop().time()
    if now >= request.deadline:
        # The session rounds each request's wait up to whole seconds, so the previous grant can arrive after the
        # deadline. This key still gets one immediate try.
        request = request._replace(is_immediate=True, deadline=now + TRY_TIMEOUT)
    # A temporary hold renews the earlier keys and reports their loss. No work runs yet, so it needs no work budget.
    earlier = Hold(binding, grants.copy())
    earlier._start_renewing(request._replace(work_budget=0, plain_budget=None))
    acquiring = asyncio.ensure_future(binding.backend().acquire(key, request))
    lost = asyncio.ensure_future(earlier.lost())
    try:
        await asyncio.wait([acquiring, lost], return_when=asyncio.FIRST_COMPLETED)
        loss = earlier.loss
        # The call starts over only if the caller has set a `max_hold`. Without one, the limit was the one that the
        # server sets for the client's identity, and that counts as an ordinary loss.
        if loss is Loss.MAX_HOLD and request.max_hold < math.inf:
            raise _HeldTooLong(key)
        if loss is not None:
            raise LockLost(earlier._explain("an earlier key was lost while waiting for the next one"))
        return acquiring.result()
    except (Exception, asyncio.CancelledError):
        acquiring.cancel()
        acquiring.add_done_callback(_give_back_result)
        raise
    finally:
        lost.cancel()
        earlier._stop_renewing()
