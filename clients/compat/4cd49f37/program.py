"""Written against the Python client of the release 4cd49f37. It must keep working, so do not update it."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import sys
import time
import uuid
from collections.abc import Iterator
from datetime import datetime

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient

ADDRESSES = sys.argv[1:]

#: Sticky locks and records outlive the program, so each run has keys of its own.
KEY = f"python-{uuid.uuid4().hex}"

#: A tick of each of these schedules. In 2023 the year began on a Sunday.
NEW_YEAR = datetime.fromisoformat("2023-01-01T00:00+00:00")
SCHEDULES = ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually", "@DAILY", " @daily "]
SCHEDULES += ["0 0 * * *", " 0  0\t1 jan sun ", "0/15 0-6 * * *"]


@contextlib.contextmanager
def raises(kind: type[Exception]) -> Iterator[None]:
    try:
        yield
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


async def current_run(*_: object) -> ticketing.Run | None:
    return ticketing.current_ticket().run


async def use_slots(client: ticketing.Client) -> None:
    key, other = f"{KEY}-pool", f"{KEY}-other"
    async with client.lock(key, wait=60, permits=3) as first:
        assert first.slot == 0 and first.run is None
        grant = await client.acquire_sticky(key, "me", 600, wait=60, permits=3)
        token, _ = grant
        assert grant.slot == (await client.renew_sticky(key, "me")).slot == 1
        tickets = await client.acquire_all([key, other], wait=60, permits=3)
        assert tickets.slots == {key: 2, other: 0}
        await tickets.release()
        with raises(ticketing.Forbidden):
            await client.acquire_sticky(key, "me", 600, wait=60)
        await client.release_sticky(key, "me", token)
    async with await client.elect(key, "me", lease=60) as leadership:
        assert leadership.slot == 0
    assert ticketing.StickyGrant(1, None).slot is None


async def use_schedules(client: ticketing.Client) -> None:
    for number, schedule in enumerate(SCHEDULES):
        job = client.once(f"{KEY}-{number}", schedule=schedule, tz="UTC", at=NEW_YEAR, wait=60)(current_run)
        assert (await job()).id == "2023-01-01T00:00Z", schedule
        assert await job() is None

    @client.once(f"{KEY}-hourly", schedule="0 * * * *", tz="Europe/Berlin", at=lambda at, _: at, grace=600, wait=60, retry_failed=True)
    async def hourly(at: float, fails: bool) -> ticketing.Run | None:
        if fails:
            raise KeyError
        return await current_run()

    await hourly(3600, False)
    with raises(KeyError):
        await hourly(7200, True)
    run: ticketing.Run = await hourly(7200.5, False)
    assert (run.id, run.attempt, run.last_success) == ("1970-01-01T02:00Z", 2, "1970-01-01T01:00Z")
    assert run.due is not None and run.due > NEW_YEAR

    run = await client.once(f"{KEY}-now", schedule="@yearly", tz="UTC", wait=60)(current_run)()
    assert run.id.endswith("Z") and run.due is not None


async def use_periods(client: ticketing.Client) -> None:
    before = time.time()
    run = await client.once(f"{KEY}-period", per=3600, at=7199, grace=0, work_budget=5, max_hold=600)(current_run)()
    assert (run.id, run.attempt, run.last_success) == ("1", 1, None)
    assert run.due.timestamp() > before + 3600
    assert await client.once(f"{KEY}-id", id="v1", at=None, work_budget=None, max_hold=None)(current_run)() == ticketing.Run("v1", 1)


async def use_asyncio() -> None:
    for client in (ticketing.Client(ADDRESSES), MemoryClient()):
        async with client:
            await client.wait_ready(60)
            await use_slots(client)
            await use_schedules(client)
            await use_periods(client)
    async with ticketing.Client(ADDRESSES) as client:
        for schedule, tz in (("61 * * * *", "UTC"), ("@daily", "Mars")):
            with raises(ValueError):
                await client.once(KEY, schedule=schedule, tz=tz)(current_run)()


def use_blocking_client(client: ticketing.blocking.Client) -> None:
    key = f"{KEY}-blocking"
    with client.lock(key, wait=60, permits=3) as ticket:
        assert ticket.slot == 0 and ticket.run is None
        tickets = client.acquire_all([key], wait=60, permits=3)
        assert tickets.slots == {key: 1}
        assert client.acquire_sticky(key, "me", 600, wait=60, permits=3).slot == 2
        tickets.release()
        client.release_sticky(key, "me")

    @client.once(key, schedule="@daily", tz="UTC", at=NEW_YEAR, grace=60, wait=60, work_budget=5, max_hold=600)
    def job() -> ticketing.Run | None:
        return ticketing.blocking.current_ticket().run

    assert job().id == "2023-01-01T00:00Z" and job() is None


def use_names() -> None:
    run = ticketing.Run(id="1", attempt=2, last_success="0", due=NEW_YEAR)
    assert run == ticketing.Run("1", 2, "0", NEW_YEAR) != dataclasses.replace(run, attempt=None)
    assert len({run, ticketing.Run("1")}) == 2


asyncio.run(use_asyncio())
for blocking_client in (ticketing.blocking.Client(ADDRESSES), BlockingMemoryClient()):
    with blocking_client:
        use_blocking_client(blocking_client)
use_names()
