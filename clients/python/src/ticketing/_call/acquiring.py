"""Turns the grants for one or more keys into a ticket, or gives all of them back.

The caller's maximum hold bounds the wait for a later key, and then begins anew for the work. So a long wait neither
blocks the earlier keys for good nor takes time from the work.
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
    """Acquires the keys in their order, under one deadline."""
    while True:
        try:
            return await _acquire_keys(kind, binding, keys, request)
        except _HeldTooLong as error:
            if request.is_immediate or asyncio.get_running_loop().time() >= request.deadline:
                raise timed_out(error.key) from None


async def _acquire_keys(kind: type[AnyHold], binding: Binding, keys: list[bytes], request: Request) -> AnyHold:
    source = binding.backend()
    grants: list[Grant] = []
    with source.acquiring():
        try:
            for key in keys:
                # The earlier keys need a leader that can renew them.
                each = request if key == keys[-1] else request._replace(renew=True, plain_budget=None)
                with binding.holdings.waiting(key, request):
                    call = _acquire_next(binding, grants, key, each) if grants else source.acquire(key, each)
                    grant = await call
                grant.limit = request.limit
                grants.append(grant)
            if request.plain_budget is not None and not grants[-1].claim.is_stored:
                # A server of level 1 cannot renew.
                request = request._replace(renew=False, work_budget=request.plain_budget)
                grants[-1].start_work(budget=0, margin=0, max_hold=request.max_hold)
            hold = kind(binding, grants)
            if len(grants) > 1:
                await _refresh(hold, request)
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
    """Restores the time that the earlier keys have spent waiting for the last one."""
    for grant in hold._grants:
        grant.lift_max_hold()
    # The maximum hold may have shortened their last renewal.
    is_overdue = request.max_hold < math.inf and hold.remaining() < request.lease_s * 2 / 3
    if is_overdue or hold.remaining() < request.work_budget:
        with contextlib.suppress(Error):
            await hold.renew()


def _give_back(grant: Grant) -> None:
    """Ends, in the background, a grant that no caller has received."""
    grant.claim.withdraw_if_open()
    grant.claim.grant_unused(grant.token)


def _give_back_result(acquiring: asyncio.Future[Grant]) -> None:
    """An acquire that runs in a task of its own may succeed although it is cancelled."""
    if not acquiring.cancelled() and acquiring.exception() is None:
        _give_back(acquiring.result())


async def _acquire_next(binding: Binding, grants: list[Grant], key: bytes, request: Request) -> Grant:
    """Acquires one more key while it renews the earlier ones. It gives up as soon as one of those is lost."""
    now = asyncio.get_running_loop().time()
    if now >= request.deadline:
        # The last grant came in the second by which its wait was rounded up.
        request = request._replace(is_immediate=True, deadline=now + TRY_TIMEOUT)
    earlier = Hold(binding, grants.copy())
    earlier._start_renewing(request._replace(work_budget=0, plain_budget=None))
    acquiring = asyncio.ensure_future(binding.backend().acquire(key, request))
    lost = asyncio.ensure_future(earlier.lost())
    try:
        await asyncio.wait([acquiring, lost], return_when=asyncio.FIRST_COMPLETED)
        loss = earlier.loss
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
