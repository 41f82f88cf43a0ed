"""Written against the Python client of the release f291808. It must keep working, so do not update it."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Iterator

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient

ADDRESSES = sys.argv[1:]
ENVIRONMENT = {"TICKETING_ADDRS": ",".join(ADDRESSES), "TICKETING_FOLLOW": "true"}
RELEASED = ticketing.ReleaseOutcome.RELEASED
OPTIONS: ticketing.Options = {"label": "third", "renew": True, "max_hold": 600, "retry": True}


@contextlib.contextmanager
def raises(kind: type[Exception]) -> Iterator[None]:
    try:
        yield
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


async def use_tickets(client: ticketing.Client) -> None:
    ticket: ticketing.Ticket = await client.acquire("third", wait=None, lease=60, work_budget=1, **OPTIONS)
    assert ticket.key == "third" and ticket.remaining() > 0 and ticket.loss is None
    await ticket.renew()
    assert await client.holders("third", timeout=60) == [ticketing.Holder(token=ticket.token, label="third")]
    assert await client.try_acquire("third", lease=60) is None
    async with client.try_lock("third") as refused:
        assert refused is None
    with raises(ticketing.LockTimeout):
        await client.acquire("third", wait=0)

    changes = client.watch("third")
    assert len(await changes.__anext__()) == 1
    assert await client.release("third", ticket.token) is RELEASED
    assert await changes.__anext__() == []
    await changes.aclose()
    with raises(ticketing.LockLost):
        await ticket.renew()
    assert await ticket.lost() is ticketing.Loss.REFUSED
    await ticket.lease_over()
    assert await ticket.release() is ticketing.ReleaseOutcome.NOT_CURRENT


async def use_kinds_of_lock(client: ticketing.Client) -> None:
    async with client.lock("third-read", wait=60, shared=True), client.lock("third-read", wait=60, shared=True):
        assert len(await client.holders("third-read")) == 2
    async with client.lock("third-pool", wait=60, permits=3) as permit:
        assert permit.key == "third-pool"

    tickets: ticketing.MultiTicket = await client.acquire_all(["third-b", "third-a"], wait=60)
    assert isinstance(tickets, ticketing.MultiTicket) and tickets.tokens["third-a"] < tickets.tokens["third-b"]
    await tickets.renew()
    assert tickets.remaining() > 0 and tickets.loss is None
    assert await tickets.release() is RELEASED
    async with client.lock_all(["third-a", "third-b"], wait=60) as tickets:
        assert len(tickets.tokens) == 2

    @client.locked(lambda number: f"third-{number}", wait=60)
    async def double(number: int) -> int:
        assert ticketing.current_ticket().key == "third-2"
        return 2 * number

    assert await double(2) == 4

    leadership: ticketing.Leadership = await client.elect("third-election", "me", lease=60)
    leader = await client.leader("third-election", timeout=60)
    assert leader == (leadership.token, "me")
    leaders = client.watch_leader("third-election")
    assert await leaders.__anext__() == leader
    await leaders.aclose()
    assert await leadership.resign() is RELEASED
    async with await client.elect("third-election", "me") as second:
        assert second.token > leadership.token


async def use_asyncio() -> None:
    async with ticketing.Client(ADDRESSES, auth_token=b"", tls=None, follow_leader=False) as client:
        await client.wait_ready(timeout=60)
        await use_tickets(client)
    client = ticketing.Client.from_env(ENVIRONMENT)
    await use_kinds_of_lock(client)
    await client.close()

    async with MemoryClient() as memory:
        await use_tickets(memory)
        await use_kinds_of_lock(memory)
        with raises(ticketing.LeaseOver):
            async with memory.lock("third"):
                assert memory.expire("third")
                await asyncio.sleep(60)
        assert not memory.force_release("third")


def use_blocking_client(client: ticketing.blocking.Client) -> None:
    client.wait_ready(60)
    ticket: ticketing.blocking.Ticket = client.acquire("third", wait=60, lease=60, work_budget=1, **OPTIONS)
    ticket.renew()
    assert ticket.loss is None and ticket.wait_lost(0.01) is None and not ticket.wait_lease_over(0.01)
    assert client.try_acquire("third") is None
    with client.try_lock("third") as refused:
        assert refused is None
    assert next(client.watch("third")) == client.holders("third") == [(ticket.token, "third")]
    assert ticket.release() is RELEASED

    tickets: ticketing.blocking.MultiTicket = client.acquire_all(["third-a", "third-b"], wait=60)
    assert isinstance(tickets, ticketing.blocking.MultiTicket) and tickets.release() is RELEASED
    with client.lock_all(["third-a", "third-b"], wait=60) as tickets:
        assert sorted(tickets.tokens) == ["third-a", "third-b"]

    @client.locked("third", wait=60)
    def token() -> int:
        return int(ticketing.blocking.current_ticket().token)

    assert token() > ticket.token
    leadership: ticketing.blocking.Leadership = client.elect("third-election", "me", lease=60)
    assert next(client.watch_leader("third-election")) == client.leader("third-election")
    assert leadership.resign() is RELEASED


def use_blocking() -> None:
    with ticketing.blocking.Client.from_env(ENVIRONMENT) as client:
        use_blocking_client(client)
    with BlockingMemoryClient() as memory:
        use_blocking_client(memory)
        with raises(ticketing.LockLost), memory.lock("third"):
            assert memory.force_release("third")


def use_names() -> None:
    names = "AuthRefused Busy Closed Indeterminate InsufficientLease LeaseOver LockLost LockTimeout NoLeader"
    for name in [*names.split(), "NotConnected", "ProtocolError", "UnknownReason", "Unsupported"]:
        assert issubclass(getattr(ticketing, name), ticketing.Error)
    assert issubclass(ticketing.Forbidden, ticketing.Busy) and issubclass(ticketing.TlsError, ticketing.ProtocolError)
    assert ticketing.Busy("a test's own").is_definitive and not ticketing.Indeterminate().is_definitive
    assert {"EXPIRED", "REFUSED", "MAX_HOLD"} <= set(ticketing.Loss.__members__)


asyncio.run(use_asyncio())
use_blocking()
use_names()
