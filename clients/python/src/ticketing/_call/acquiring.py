"""Turns the grants for one or more keys into a ticket, or gives all of them back."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TypeVar

from .._api.binding import Binding
from .._api.ticket import Hold
from .._errors import Error, InsufficientLease, LockLost
from .._lease.grant import Grant
from .request import TRY_TIMEOUT, Request

AnyHold = TypeVar("AnyHold", bound=Hold)


async def acquire(kind: type[AnyHold], binding: Binding, keys: list[bytes], request: Request) -> AnyHold:
    """Acquires the keys in their order, under one deadline."""
    source = binding.backend()
    grants: list[Grant] = []
    with source.acquiring():
        try:
            for key in keys:
                # The earlier keys need a leader that can renew them.
                each = request if key == keys[-1] else request._replace(renew=True)
                with binding.nesting.waiting(key, request):
                    grant = await (_acquire_next(binding, grants, key, each) if grants else source.acquire(key, each))
                grant.limit = request.limit
                grants.append(grant)
            hold = kind(binding, grants)
            if len(grants) > 1 and hold.remaining() < request.work_budget:
                with contextlib.suppress(Error):
                    await hold.renew()
            if hold.remaining() <= kind._needed(request):
                raise InsufficientLease("too little was left of the lease when the grant came")
            hold._deliver()
            if request.renew:
                hold._start_renewing(request)
            for grant in grants:
                binding.nesting.add(grant)
            return hold
        except (Exception, asyncio.CancelledError):
            for grant in grants:
                _give_back(grant)
            raise


def _give_back(grant: Grant) -> None:
    """Ends, in the background, a grant that no caller has received."""
    grant.claim.abandon()
    grant.claim.grant_unused(grant.token)


async def _acquire_next(binding: Binding, grants: list[Grant], key: bytes, request: Request) -> Grant:
    """Acquires one more key while it renews the earlier ones. It gives up as soon as one of those is lost."""
    now = asyncio.get_running_loop().time()
    if now >= request.deadline:
        # The last grant came in the second by which its wait was rounded up.
        request = request._replace(is_immediate=True, deadline=now + TRY_TIMEOUT)
    earlier = Hold(binding, grants.copy())
    earlier._start_renewing(request._replace(work_budget=0))
    acquiring = asyncio.ensure_future(binding.backend().acquire(key, request))
    lost = asyncio.ensure_future(earlier.lost())

    def give_back(task: asyncio.Future[Grant]) -> None:
        if not task.cancelled() and task.exception() is None:
            _give_back(task.result())

    try:
        await asyncio.wait([acquiring, lost], return_when=asyncio.FIRST_COMPLETED)
        if earlier.loss is not None:
            raise LockLost(earlier._explain("an earlier key was lost while waiting for the next one"))
        return acquiring.result()
    except (Exception, asyncio.CancelledError):
        if acquiring.cancel():
            acquiring.add_done_callback(give_back)
        else:
            give_back(acquiring)
        raise
    finally:
        lost.cancel()
        earlier._stop_renewing()
