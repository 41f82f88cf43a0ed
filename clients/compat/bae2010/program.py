"""Written against the Python client of the release bae2010. It must keep working, so do not update it."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sys
import tempfile
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient

ADDRESSES = sys.argv[1:]
RELEASED, NOT_CURRENT = ticketing.ReleaseOutcome.RELEASED, ticketing.ReleaseOutcome.NOT_CURRENT

#: Sticky locks and records outlive the program, so each run has keys of its own.
KEY = f"python-{uuid.uuid4().hex}"


@contextlib.contextmanager
def raises(kind: type[Exception]) -> Iterator[None]:
    try:
        yield
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


async def use_sticky_locks(client: ticketing.Client) -> None:
    key = f"{KEY}-sticky"
    grant: ticketing.StickyGrant = await client.acquire_sticky(key, "me", 600, wait=60, label="why", permits=2)
    assert grant.remaining is not None and 0 < grant.remaining <= 600
    # The same mode, and one that is less strict, return the name's grant.
    assert (await client.acquire_sticky(key=key, holder="me", lease=600, wait=None, permits=2)).token == grant.token
    assert (await client.acquire_sticky(key, "me", 600, shared=True)).token == grant.token
    token, remaining = await client.renew_sticky(key, "me")
    assert token == grant.token and remaining is not None
    assert await client.renew_sticky(key, holder="me", lease=math.inf) == ticketing.StickyGrant(token, remaining=None)
    assert await client.holders(key) == [(token, "why")]
    with raises(ticketing.LockTimeout):
        await client.acquire_sticky(key, "other", 600, wait=0)
    assert await client.release_sticky(key, holder="me", token=token + 1) is NOT_CURRENT
    assert await client.release_sticky(key, "me") is RELEASED
    assert await client.release_sticky(key, "me") is NOT_CURRENT
    with raises(ticketing.LockLost):
        await client.renew_sticky(key, "me")


async def use_jobs(client: ticketing.Client) -> None:
    key = f"{KEY}-job"

    @client.once(lambda run: key, id=lambda run: run, remember=600, wait=60, lease=60, label="me", on_skip=str)
    async def job(run: str) -> str:
        return str(ticketing.current_ticket().key)

    assert [await job("1"), await job("1")] == [key, "me ok"]
    assert await client.release_sticky(f"{key}@1", "once") is RELEASED
    assert await job("1") == key

    @client.once(key, per=86_400, at_most_once=True)
    async def daily() -> str:
        return "done"

    assert await daily() == "done"

    @client.once(key, id="2", retry_failed=True)
    async def fail() -> None:
        raise KeyError

    for _ in range(2):
        with raises(KeyError):
            await fail()

    @client.once(key, id="3")
    async def release_early() -> None:
        await ticketing.current_ticket().release()

    with raises(ticketing.NotRecorded):
        await release_early()


async def use_client(client: ticketing.Client) -> None:
    await client.wait_ready(60)
    await use_sticky_locks(client)
    await use_jobs(client)
    tickets: ticketing.TicketSet = await client.acquire_all([f"{KEY}-a", f"{KEY}-b"], wait=60)
    assert isinstance(tickets, ticketing.TicketSet) and await tickets.release() is RELEASED

    contact: list[bool] = []
    async with await client.elect(KEY, "me", lease=60, work_budget=60) as leadership:
        changes = client.watch(KEY, on_contact=contact.append)
        leaders = client.watch_leader(KEY, on_contact=contact.append)
        assert await changes.__anext__() == [await leaders.__anext__()] == [(leadership.token, "me")]
        await changes.aclose()
        await leaders.aclose()


async def use_asyncio(token_file: Path) -> None:
    async with ticketing.Client(ADDRESSES, follow_leader=None) as client:
        await use_client(client)
    async with ticketing.Client(ADDRESSES, token_file=token_file, ca_file=None) as client:
        with raises(ticketing.AuthRefused):
            await client.wait_ready(60)
    async with MemoryClient() as memory:
        await use_client(memory)
        memory.fail_next("busy")
        try:
            await memory.acquire(KEY)
            raise AssertionError("it is not busy")
        except ticketing.Busy as error:
            assert error.cause == "limit"
        memory.fail_next(failure="indeterminate")
        with raises(ticketing.Indeterminate):
            await memory.acquire(KEY)


def use_blocking_client(client: ticketing.blocking.Client) -> None:
    key = f"{KEY}-blocking"
    client.wait_ready(60)
    grant = client.acquire_sticky(key, holder="me", lease=math.inf, wait=60, label="why", shared=False, permits=None)
    assert client.renew_sticky(key, holder="me", lease=None) == grant
    assert client.release_sticky(key, holder="me", token=grant.token) is RELEASED

    @client.once(key, id="1", label="me", on_skip=lambda label: label)
    def job() -> str:
        return str(ticketing.blocking.current_ticket().key)

    assert [job(), job()] == [key, "me ok"]
    tickets: ticketing.blocking.TicketSet = client.acquire_all([f"{key}-a", f"{key}-b"], wait=60)
    assert isinstance(tickets, ticketing.blocking.TicketSet) and tickets.release() is RELEASED
    with client.elect(key, "me", lease=60, work_budget=1):
        assert next(client.watch(key, on_contact=print)) == [next(client.watch_leader(key, on_contact=print))]


def use_blocking(token_file: Path) -> None:
    with ticketing.blocking.Client(ADDRESSES, follow_leader=None) as client:
        use_blocking_client(client)
    with ticketing.blocking.Client(ADDRESSES, token_file=str(token_file)) as client, raises(ticketing.AuthRefused):
        client.wait_ready(60)
    with BlockingMemoryClient() as memory:
        use_blocking_client(memory)
        memory.fail_next("busy")
        with raises(ticketing.Busy):
            memory.acquire(KEY)
    with raises(ValueError):
        ticketing.blocking.Client(ADDRESSES, ca_file=token_file)


def use_names() -> None:
    assert issubclass(ticketing.LeaseOver, ticketing.LockLost) and issubclass(ticketing.NotRecorded, ticketing.Error)
    assert not ticketing.NotRecorded("a test's own").is_definitive
    assert ticketing.Busy().cause is None and ticketing.Forbidden().cause == "forbidden"
    # A program may match these exhaustively.
    assert set(ticketing.Loss.__members__) == {"EXPIRED", "REFUSED", "MAX_HOLD"}
    assert set(ticketing.ReleaseOutcome.__members__) == {"RELEASED", "NOT_CURRENT", "OVER"}


async def block_the_event_loop() -> None:
    """A lock outlasts more than three leases of this, and an election more than one."""
    async with ticketing.Client(ADDRESSES) as client:
        leadership = await client.elect(f"{KEY}-blocked-leader", "me", lease=14, work_budget=0)
        async with leadership, client.lock(f"{KEY}-blocked", wait=60, lease=6, renew=True, retry=True):
            threading.Event().wait(20)


with ThreadPoolExecutor() as pool, tempfile.TemporaryDirectory() as folder:
    blocked = pool.submit(asyncio.run, block_the_event_loop())
    path = Path(folder, "token")
    path.write_text("not-the-clusters-token\n")
    asyncio.run(use_asyncio(path))
    use_blocking(path)
    use_names()
    blocked.result()
