"""Written against the Python client of the last release. It must keep working, so do not update it."""

import asyncio
import sys

import ticketing
import ticketing.blocking

ADDRESSES = sys.argv[1:]


async def use_asyncio() -> None:
    async with ticketing.Broker(ADDRESSES, auth_token="", tls=None) as broker:
        ticket: ticketing.Ticket = await broker.acquire("old", wait=60, lease=60, work_budget=1)
        assert ticket.key == "old" and 0 < ticket.remaining() <= 60
        try:
            await broker.acquire("old", wait=0)
            raise AssertionError("two holders")
        except ticketing.LockTimeout as error:
            assert error.is_definitive
        assert await ticket.release() is ticketing.ReleaseOutcome.RELEASED
        assert await ticket.release() is ticketing.ReleaseOutcome.NOT_CURRENT
        try:
            async with broker.lock("old", wait=60, lease=60) as second:
                assert second.token > ticket.token
                await broker.release("old", second.token)
            raise AssertionError("the loss was not reported")
        except ticketing.LockLost:
            pass
    try:
        await broker.acquire("old")
        raise AssertionError("it is not closed")
    except ticketing.Closed:
        pass


def use_blocking() -> None:
    with ticketing.blocking.Broker(ADDRESSES) as broker:
        with broker.lock("old", wait=60, lease=60) as ticket:
            assert isinstance(ticket, ticketing.blocking.Ticket) and not ticket.wait_lease_over(0.01)
        assert broker.release(ticket.key, ticket.token) is ticketing.ReleaseOutcome.NOT_CURRENT


asyncio.run(use_asyncio())
use_blocking()
